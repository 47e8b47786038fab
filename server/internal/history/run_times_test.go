package history

import (
	"slices"
	"testing"
	"time"

	"github.com/berthd/berth/internal/workload/runtimes"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestRunTimesAreThoseOfJobsThatRanOnce(t *testing.T) {
	l := newLab(t)
	l.by = alice
	reader := &RunTimes{Journal: l.cfg.Journal}
	run := func(name string, attempts int, hours float64) {
		l.submit("lab", name, nil)
		l.pass(5) // in the queue
		for range attempts {
			id := l.place("lab", name, grant(1, 0))
			l.pass(hours)
			l.end(id, berthv1.Alloc_complete)
		}
		l.finish("lab", name, berthv1.JobStatusComplete)
	}
	kind := runtimes.Kind{Namespace: "lab", NamespaceID: "2", User: alice.GetId(), Name: "train-"}
	run("train-1", 1, 1)
	run("never", 0, 1)
	first := reader.Read(t.Context())
	run("retried", 2, 1)
	run("train-2", 1, 2)
	run("train-3", 1, 3)
	want := []runtimes.Sample{{Kind: kind, RunTime: time.Hour}, {Kind: kind, RunTime: 2 * time.Hour}, {Kind: kind, RunTime: 3 * time.Hour}}
	if got := reader.Read(t.Context()); !slices.Equal(got, want) || !slices.Equal(first, want[:1]) {
		t.Errorf("got %v and then %v, want %v", first, got, want)
	}
}
