package runner

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestApplyCondition(t *testing.T) {
	guest := &berthv1.Guest{Hostname: "db", Addresses: []string{"10.0.2.15"}}
	for name, tc := range map[string]struct {
		before, state string
		ready         bool
		event         string
		want          string // condition
		wantEvent     string
		changed       bool
	}{
		"normal":                {"", "running", true, "", "", "", false},
		"not ready yet":         {"", "running", false, "", notReady, "", true},
		"still not ready":       {notReady, "running", false, "", notReady, "", false},
		"ready":                 {notReady, "running", true, "", "", "ready ", true},
		"paused":                {"", "paused", true, "", "paused", "paused ", true},
		"resumed":               {"paused", "running", true, "", "", "resumed ", true},
		"resumed, not ready":    {"paused", "running", false, "", notReady, "", true},
		"panicked":              {"", "panicked", true, "the guest's kernel panicked", "panicked", "panicked the guest's kernel panicked", true},
		"something happened":    {"", "running", true, "watchdog: reset", "", "machine watchdog: reset", true},
		"what a guest chooses":  {"", "running", true, "a\x1b[31mb\xff", "", "machine a?[31mb?", true},
		"event while not ready": {"", "running", false, "reset", notReady, "machine reset", true},
	} {
		t.Run(name, func(t *testing.T) {
			st := &berthv1.TaskState{Condition: tc.before, Guest: guest}
			e, changed := applyCondition(st, drivers.Condition{State: tc.state, Ready: tc.ready, Event: tc.event})
			done := ""
			if e != nil {
				done = e.GetType() + " " + e.GetMessage()
			}
			if st.GetCondition() != tc.want || done != tc.wantEvent || changed != tc.changed || st.GetGuest() != guest {
				t.Errorf("%q, %q, %v, %v", st.GetCondition(), done, changed, st.GetGuest())
			}
		})
	}
}

func TestChecksRunByCondition(t *testing.T) {
	for condition, want := range map[string]bool{"": true, notReady: true, "panicked": true, "paused": false, "suspended": false, "failing": false} {
		states := map[string]*berthv1.TaskState{"vm": {Phase: berthv1.TaskState_started, Condition: condition}}
		if got := runID(states, []string{"vm"}) != ""; got != want {
			t.Errorf("checks run on a VM that is %q: %v, want %v", condition, got, want)
		}
	}
}

func TestGuestOf(t *testing.T) {
	long := drivers.Condition{Hostname: strings.Repeat("ä", 200), OS: "a\nb", Addresses: make([]string, 100)}
	g := guestOf(long)
	if len(g.GetHostname()) > maxGuestText || g.GetOs() != "a?b" || len(g.GetAddresses()) != maxAddresses {
		t.Errorf("%v", g)
	}
	if _, err := proto.Marshal(g); err != nil {
		t.Error(err)
	}
}

// TestPausedVM pauses a VM and restarts the agent meanwhile.
func TestPausedVM(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer n.end()
		job := webJob()
		job.Groups[0].Services[0].Checks[0].On = "both"
		n.assign(complete(1, job, webAlloc(job, "a1")))
		control := func(a drivers.Action) {
			if err := n.driver.Control(t.Context(), taskID("a1", "web"), a); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Second)
		}
		state := func(condition string, ready bool) {
			t.Helper()
			u := n.want("a1", berthv1.Alloc_running)
			text := ""
			if condition != "" {
				text = fmt.Sprintf(`task "web" is %s`, condition)
			}
			if st := u.GetTasks()[0]; st.GetCondition() != condition || u.GetStatusReason() != text || web(t, u).GetReady() != ready || st.GetGuest().GetHostname() != "mock" {
				t.Errorf("want %q, ready %v: %v", condition, ready, u)
			}
		}
		time.Sleep(2 * time.Second)
		state("", true)
		control(drivers.ActionPause)
		n.fail("http", "it does not answer") // must not restart the paused VM
		time.Sleep(time.Minute)
		state("paused", false)
		n.restart()
		time.Sleep(time.Minute)
		state("paused", false)
		n.pass("http")
		control(drivers.ActionResume)
		state("", true)
		var events []string
		for _, e := range n.status("a1").GetTasks()[0].GetEvents() {
			events = append(events, e.GetType())
		}
		if got := strings.Join(events, " "); got != "received started paused recovered resumed" {
			t.Errorf("events %s", got)
		}
		if n.host.Starts(taskID("a1", "web")) != 1 {
			t.Error("the task was restarted")
		}
		if err := n.driver.Control(t.Context(), taskID("a1", "web"), drivers.ActionPause); err != nil {
			t.Fatal(err)
		}
		a := webAlloc(job, "a1")
		n.stopAlloc(2, job, a, "enough")
		time.Sleep(time.Minute)
		if st := n.want("a1", berthv1.Alloc_complete).GetTasks()[0]; st.GetCondition() != "" || st.GetGuest() != nil {
			t.Errorf("state after exit = %v", st)
		}
	})
}

// TestNotReadyIsNotHealthy uses a driver that reports "not ready" for a while.
func TestNotReadyIsNotHealthy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.load()
		n.driver.observe = func(ctx context.Context, report func(drivers.Condition)) error {
			report(drivers.Condition{State: "running"})
			delay.Sleep(ctx, time.Minute)
			report(drivers.Condition{State: "running", Ready: true})
			<-ctx.Done()
			return ctx.Err()
		}
		n.run()
		defer n.end()
		job := webJob()
		job.Update = &berthv1.UpdateStrategy{MinHealthyTime: durationpb.New(time.Second), HealthyDeadline: durationpb.New(10 * time.Minute)}
		n.assign(complete(1, job, webAlloc(job, "a1")))
		time.Sleep(50 * time.Second)
		if u := n.want("a1", berthv1.Alloc_running); u.GetHealth() != berthv1.Alloc_undecided || web(t, u).GetReady() {
			t.Errorf("not ready, and %v", u)
		}
		time.Sleep(20 * time.Second)
		if u := n.want("a1", berthv1.Alloc_running); u.GetHealth() != berthv1.Alloc_healthy || !web(t, u).GetReady() {
			t.Errorf("ready, and %v", u)
		}
	})
}

// TestConditionDuringSave reports a condition while the previous one is being stored.
func TestConditionDuringSave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.load()
		first, second := make(chan struct{}), make(chan struct{})
		n.driver.observe = func(ctx context.Context, report func(drivers.Condition)) error {
			c := drivers.Condition{State: "running", Ready: true}
			report(c)
			time.Sleep(time.Second)
			c.Event = "a snapshot"
			report(c)
			<-first
			c.Event, c.Stays = "", problem.New(problem.Conflict, "", "it has snapshots")
			report(c)
			close(second)
			<-ctx.Done()
			return ctx.Err()
		}
		once := sync.OnceFunc(func() { close(first); <-second })
		n.reports.onReport = func(u *berthv1.AllocStatusUpdate) {
			if events := u.GetTasks()[0].GetEvents(); len(events) > 0 && events[len(events)-1].GetMessage() == "a snapshot" {
				once()
			}
		}
		n.run()
		defer n.end()
		job := jobOf(berthv1.Job_service, map[string]map[string]any{"web": {}})
		n.assign(complete(1, job, allocOf(job, "a1")))
		time.Sleep(time.Minute)
		if st := n.want("a1", berthv1.Alloc_running).GetTasks()[0]; st.GetStays().GetReason() != "it has snapshots" {
			t.Errorf("a condition reported during the save was lost: %v", st)
		}
	})
}

// TestGuestCannotFlood uses a driver that reports new conditions continuously.
func TestGuestCannotFlood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.load()
		n.driver.observe = func(ctx context.Context, report func(drivers.Condition)) error {
			for i := 0; ctx.Err() == nil; i++ {
				report(drivers.Condition{State: "running", Ready: true, Hostname: fmt.Sprint(i)})
			}
			return ctx.Err()
		}
		n.run()
		defer n.end()
		job := jobOf(berthv1.Job_service, map[string]map[string]any{"web": {}})
		began := time.Now()
		n.assign(complete(1, job, allocOf(job, "a1")))
		time.Sleep(time.Minute)
		if count := len(n.reports.since(began)); count > 70+conditionBurst {
			t.Errorf("%d reports in a minute", count)
		}
	})
}

// TestFirstConditionTimeout uses a driver that never reports a condition.
func TestFirstConditionTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.load()
		n.driver.observe = func(ctx context.Context, _ func(drivers.Condition)) error { <-ctx.Done(); return ctx.Err() }
		n.run()
		defer n.end()
		job := jobOf(berthv1.Job_service, map[string]map[string]any{"web": {}})
		n.assign(complete(1, job, allocOf(job, "a1")))
		time.Sleep(firstConditionTimeout + time.Second)
		if st := n.want("a1", berthv1.Alloc_running).GetTasks()[0]; st.GetCondition() != notReady {
			t.Errorf("state = %v", st)
		}
	})
}
