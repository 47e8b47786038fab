package state

import (
	"cmp"
	"iter"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var (
	scalingByJob = newIndex(compareScalingEvents)

	scalingSchema = &schema{snapshot: recordsOf("scaling_event", scalingByJob.all, scalingByJob.put)}
)

// ScalingEventsKept is the number of scaling events retained per group.
const ScalingEventsKept = 20

func compareScalingEvents(a, b *berthv1.ScalingEvent) int {
	return cmp.Or(cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetJob(), b.GetJob()),
		cmp.Compare(a.GetGroup(), b.GetGroup()), cmp.Compare(a.GetCreateRevision(), b.GetCreateRevision()))
}

// ScalingEvents iterates over the scaling events of a job, by group, oldest first.
func (t *tables) ScalingEvents(namespace, job string) iter.Seq[*berthv1.ScalingEvent] {
	return from(scalingByJob.in(t), &berthv1.ScalingEvent{Namespace: namespace, Job: job}, func(e *berthv1.ScalingEvent) bool {
		return e.GetNamespace() == namespace && e.GetJob() == job
	})
}

// AddScalingEvent stores a scaling event, evicting the group's oldest if necessary.
func (tx *Tx) AddScalingEvent(e *berthv1.ScalingEvent) {
	scalingByJob.in(tx.tables).Set(e)
	var group []*berthv1.ScalingEvent
	for old := range tx.ScalingEvents(e.GetNamespace(), e.GetJob()) {
		if old.GetGroup() == e.GetGroup() {
			group = append(group, old)
		}
	}
	for _, old := range group[:max(0, len(group)-ScalingEventsKept)] {
		scalingByJob.in(tx.tables).Delete(old)
	}
}

// deleteScalingEvents deletes a job's scaling events.
func (tx *Tx) deleteScalingEvents(namespace, job string) {
	for _, e := range slices.Collect(tx.ScalingEvents(namespace, job)) {
		scalingByJob.in(tx.tables).Delete(e)
	}
}
