package history

import (
	"math"
	"testing"
	"time"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestPastUse(t *testing.T) {
	l, running := newLab(t), &pastMeter{}
	// want checks a meter that has run all the time, and that of a new leader.
	want := func(project queuepolicy.Project, user *berthv1.Author, gpus float64) {
		t.Helper()
		j, _ := l.synced()
		for _, m := range []*pastMeter{running, {}} {
			past, err := m.update(t.Context(), j, l.Store.View(), time.Hour, l.now)
			if err != nil {
				t.Fatal(err)
			}
			if got := past.User(project, user.GetId()).GPUMilli / 1000; math.Abs(got-gpus) > 1e-9 {
				t.Errorf("%s in %v has held %v GPUs, want %v", user.GetId(), project, got, gpus)
			}
		}
	}
	shop := queuepolicy.Project{Name: "shop", ID: "1"}
	l.by = alice
	l.submit("shop", "train", nil)
	first := l.place("shop", "train", grant(1, 8))
	l.pass(1)
	want(shop, alice, 4)
	l.pass(1)
	l.end(first, berthv1.Alloc_complete)

	// Another user has the same name, and a job that starts and ends between two updates.
	namesake := &berthv1.Author{Id: "user:9", Name: "alice"}
	l.by = namesake
	l.submit("shop", "short", nil)
	second := l.place("shop", "short", grant(1, 4))
	l.pass(1)
	l.end(second, berthv1.Alloc_complete)
	l.pass(1)
	want(shop, alice, 1.5)
	want(shop, namesake, 1)

	// The clock is set back.
	l.pass(-1)
	want(shop, alice, 3)
	l.pass(1)

	l.write(func(tx *state.Tx) { tx.DeleteNamespace("shop") })
	l.namespace("shop", "3")
	want(queuepolicy.Project{Name: "shop", ID: "3"}, alice, 0)
}
