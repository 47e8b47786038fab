package api

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestCallForwardedToHungLeader(t *testing.T) {
	plain := jobJSON("web", 1)
	checked := strings.TrimSuffix(plain, "}") + `, "check": true}`
	for _, tc := range []struct {
		name, body       string
		next             int // the next leader, -1 for none
		status, proposed int
		within           time.Duration
	}{
		{"retried on another server", plain, 2, 200, 1, time.Second},
		{"retried locally", plain, 1, 200, 1, time.Second},
		{"check-and-set fails", checked, 2, 503, 0, time.Second},
		{"no leader", checked, -1, 503, 0, 4 * time.Second},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3)
				c.members[0].hang = make(chan struct{})
				answers := make(chan response, 1)
				go func() { answers <- c.members[1].call(t, "POST", "/v1/jobs", tc.body) }()
				synctest.Wait()
				began := time.Now()
				c.elect(nil)
				if tc.next >= 0 {
					c.elect(c.members[tc.next])
				}
				(<-answers).want(t, tc.status)
				if elapsed, proposed := time.Since(began), c.members[1].proposed+c.members[2].proposed; elapsed > tc.within || proposed != tc.proposed {
					t.Errorf("took %v with %d proposals, want at most %v with %d", elapsed, proposed, tc.within, tc.proposed)
				}
			})
		})
	}
}

func TestForwardedCallSurvivesMissedHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		leader := c.members[0]
		leader.hang = make(chan struct{})
		answers := make(chan response, 1)
		checked := strings.TrimSuffix(jobJSON("web", 1), "}") + `, "check": true}`
		go func() { answers <- c.members[1].call(t, "POST", "/v1/jobs", checked) }()
		synctest.Wait()
		c.elect(nil)
		time.Sleep(time.Second)
		c.elect(leader)
		time.Sleep(5 * time.Second)
		close(leader.hang)
		(<-answers).want(t, 200)
	})
}

func TestRetriedBlockingQueryKeepsItsWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		began := time.Now()
		time.AfterFunc(50*time.Second, func() { c.elect(c.members[2]) })
		c.members[1].call(t, "GET", "/v1/jobs?index=999&wait=60s", "").want(t, 200)
		if elapsed := time.Since(began); elapsed < 60*time.Second || elapsed > 65*time.Second {
			t.Errorf("a 60 s wait took %v", elapsed)
		}
	})
}
