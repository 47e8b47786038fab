package reconcile

import (
	"iter"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// StopAll returns the result for a stopped job without reading the job's spec. It is the fallback
// for a job on which Reconcile panics.
func StopAll(allocs iter.Seq[*berthv1.Alloc], node func(id string) *berthv1.Node) Result {
	r := &reconciler{Input: Input{Node: node}}
	for a := range allocs {
		switch {
		case a.Terminal():
		case !r.nodeUp(a):
			r.change(a, lost(r.lostReason(a)))
		case a.Wanted():
			r.change(a, &berthv1.AllocChange{Desired: berthv1.Alloc_stop.Enum(), DesiredReason: reasonJobStopped})
			r.live++
		default:
			r.live++
		}
	}
	if r.result.Over = r.live == 0; r.result.Over {
		r.result.Status = Status{berthv1.Job_dead, reasonJobStopped}
	}
	return r.result
}
