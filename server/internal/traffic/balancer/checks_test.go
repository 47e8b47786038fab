package balancer

import (
	"slices"
	"testing"

	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestRouteWithoutWorkingAddress(t *testing.T) {
	run(t, func(f *fixture) {
		const failing = "10.0.0.1:80 (timeout)"
		report := func(node, event string) {
			f.replica(node, func(a *berthv1.Alloc) {
				a.Tasks = []*berthv1.TaskState{{Events: []*berthv1.TaskEvent{{Type: event, Message: failing}}}}
			})
		}
		f.node("n1", nil)
		f.node("n2", nil)
		f.set(traffickind.LoadBalancer, "www", toWeb)
		f.status("www", "0 of 2")
		report("n1", haproxy.EventRouteFailing)
		report("n2", haproxy.EventAddressesFailing)
		if notes := f.status("www", "").GetNotes(); !slices.Contains(notes, "the check from n1 fails for "+failing) {
			t.Error(notes)
		}
		report("n2", haproxy.EventRouteFailing)
		f.status("www", "every address of a route fails its check: "+failing)
		report("n1", haproxy.EventAddressesPassing)
		f.status("www", "")
	})
}
