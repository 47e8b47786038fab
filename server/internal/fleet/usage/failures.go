package usage

import (
	"cmp"
	"maps"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// failures collects failing jobs by namespace and name.
type failures map[[2]string]*berthv1.FailingJob

// observe counts an allocation that failed or is unreachable, unless it was replaced, belongs to an
// older job version, or its job was stopped.
func (f failures) observe(view *state.View, row *state.AllocRow) {
	if s := row.Status(); s != berthv1.Alloc_failed && s != berthv1.Alloc_lost && s != berthv1.Alloc_unknown {
		return
	}
	job := view.Job(row.Namespace(), row.Job())
	if job == nil || job.GetStopped() || job.GetVersion() != row.JobVersion() {
		return
	}
	alloc := row.Alloc()
	if alloc.GetNextAlloc() != "" {
		return
	}
	key := [2]string{row.Namespace(), row.Job()}
	if f[key] == nil {
		f[key] = &berthv1.FailingJob{
			Namespace: row.Namespace(), Job: row.Job(), AllocId: alloc.GetId(), Reason: cmp.Or(alloc.GetStatusReason(), row.Status().String()),
		}
	}
	f[key].Instances++
}

func (f failures) sorted() []*berthv1.FailingJob {
	return slices.SortedFunc(maps.Values(f), func(a, b *berthv1.FailingJob) int {
		return cmp.Or(cmp.Compare(b.GetInstances(), a.GetInstances()), cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetJob(), b.GetJob()))
	})
}
