package balancer

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// wakes checks whether a change causes a reconciliation.
func (f *fixture) wakes(want bool, change func()) {
	f.Helper()
	f.runs.Store(0)
	if change(); f.runs.Load() > 0 != want {
		f.Errorf("%d reconciliations; want any: %t", f.runs.Load(), want)
	}
}

func TestOnlyAffectedBalancersWake(t *testing.T) {
	run(t, func(f *fixture) {
		down := func(n *berthv1.Node) { n.Status = berthv1.Node_down }
		f.node("n1", nil)
		f.set(traffickind.LoadBalancer, "www", toWeb)
		f.status("www", "0 of 1")
		f.replica("n1", nil)
		if f.node("n2", nil); f.job().GroupNamed(group).GetCount() != 2 {
			f.Error("a second node did not add a replica")
		}
		f.replica("n1", nil)
		f.replica("n2", nil)
		f.wakes(false, func() { f.node("n3", nil); f.node("n3", down); f.node("n3", nil) })
		f.wakes(false, func() { f.service("a", "api") })
		f.wakes(true, func() { f.service("a", "web") })
		f.wakes(true, func() { f.service("a", "api") })
		f.set(traffickind.LoadBalancer, "www", strings.Replace(toWeb, "web", "api", 1))
		f.status("www", "")
		f.wakes(false, func() { f.service("b", "web") })
		f.wakes(true, func() { f.update(func(tx *state.Tx) { tx.DeleteJob("default", "a") }) })

		// A draining replica is stopped once it has no node to move to.
		f.wakes(true, func() { f.node("n2", func(n *berthv1.Node) { n.Drain = &berthv1.Drain{} }) })
		f.wakes(true, func() { f.node("n3", down) })
	})
}

func TestIndexFindsDeclaringJobs(t *testing.T) {
	x := &index{store: state.NewSized(2)}
	for _, step := range [][2]string{
		{"a:web b:api", "[a]"},
		{"c:web a:api", "[c]"},
		{"b:web c:api d:api e:web", "[b e]"}, // overruns the history
	} {
		for text := range strings.FieldsSeq(step[0]) {
			job, service, _ := strings.Cut(text, ":")
			x.store.Update(x.store.Revision()+1, time.Now(), func(tx *state.Tx) {
				tx.PutJob(&berthv1.Job{Namespace: "default", Name: job, Groups: []*berthv1.Group{{Services: []*berthv1.Service{{Name: service}}}}})
			})
		}
		x.catchUp()
		if got := fmt.Sprint(x.jobs.find("default", []string{"web"})); got != step[1] {
			t.Errorf("after %s: got %s, want %s", step[0], got, step[1])
		}
	}
}
