package plan

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestPipelineResults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		q := pipeline{proposer: c, completed: make(chan *proposal, 1)}
		rejected := func() *berthv1.LogEntry {
			return &berthv1.LogEntry{Fact: &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{Job: newJob("web", 1, 100), Check: true, CheckRevision: 99}}}
		}
		j, entries, start := &job{}, c.entries, time.Now()
		q.propose(t.Context(), j, nil, rejected(), rejected())
		if p := <-q.completed; p.err == nil || c.entries != entries+1 || time.Since(start) < failureDelay || !j.busy() {
			t.Errorf("a rejection: error %v after %d entries and %v; busy = %t", p.err, c.entries-entries, time.Since(start), j.busy())
		}
		q.propose(t.Context(), nil, func() {}, rejected())
		if p := <-q.completed; p.err != nil {
			t.Errorf("a rejected entry would be retried: %v", p.err)
		}
		c.fail, q.drop = func(*berthv1.LogEntry) error { return errors.New("no leader") }, []string{"gang"}
		q.dropGangs(t.Context(), time.Now())
		p := <-q.completed
		if p.retry(); p.err == nil || !slices.Equal(q.drop, []string{"gang"}) {
			t.Errorf("a failed drop: error %v, and %q are left to drop", p.err, q.drop)
		}
	})
}
