package maintenance

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// Distrust stops the unfinished maintenances of a restored state.
// They may have completed since the snapshot was saved, and would patch and reboot their hosts again.
func Distrust(store *state.Store) {
	view := store.View()
	for _, stored := range slices.Collect(view.Resources(fleetkind.Maintenance.Name, "")) {
		spec, status := fleetkind.Maintenance.Spec(stored), fleetkind.MaintenanceStatus(stored)
		if status.GetEndTime() != nil {
			continue
		}
		// A pause lets the nodes that are past their drain finish, so those must fail.
		spec.Paused, status.Retry = true, max(status.GetRetry(), spec.GetRetry())
		for _, n := range status.GetActive() {
			if !n.GetFailed() && !slices.Contains([]string{stepWait, stepDrain, stepReturn}, n.GetStep()) {
				n.Failed, n.Message = true, "the cluster's state was restored, and the host may have changed since"
			}
		}
		r := proto.CloneOf(stored)
		if r.Spec = resource.Encode(spec); r.GetStatus() == nil {
			r.Status = &berthv1.ResourceStatus{Ready: true}
		}
		r.Status.Details = resource.Encode(status)
		store.Update(view.Revision(), time.Now(), func(tx *state.Tx) { tx.PutResource(r) })
	}
}
