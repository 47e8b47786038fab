package state

import (
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// DiskUntil is until when the disk that an allocation left is kept, by stateful.recycle of
// the version that it ran; the zero time: there is none that is kept for its own sake. A
// successor that has run has taken it over.
func (t *tables) DiskUntil(a *berthv1.Alloc) time.Time {
	if !a.Ended() {
		return time.Time{}
	}
	job := t.JobVersion(a.GetNamespace(), a.GetJob(), a.GetJobVersion())
	s := job.GroupNamed(a.GetGroup()).GetStateful()
	if !job.KeepsDisks(a.GetGroup()) || s.GetRecycle().AsDuration() <= 0 || !a.Ran() || t.Job(a.GetNamespace(), a.GetJob()).GetDiscarded() {
		return time.Time{}
	}
	until := a.GetModifyTime().AsTime().Add(s.GetRecycle().AsDuration())
	for a.GetNextAlloc() != "" {
		if a = t.Alloc(a.GetNextAlloc()); a == nil || a.Ran() {
			return time.Time{}
		}
	}
	return until
}

// DisksUntil is until when any disk of a stopped job is kept, and how many there are.
func (t *tables) DisksUntil(job *berthv1.Job) (until time.Time, disks int) {
	if !job.GetStopped() {
		return time.Time{}, 0
	}
	for a := range t.AllocsByJob(job.GetNamespace(), job.GetName()) {
		if at := t.DiskUntil(a); !at.IsZero() {
			if disks++; at.After(until) {
				until = at
			}
		}
	}
	return until, disks
}
