package state

import (
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// DiskUntil returns the time until which an allocation's disk is retained, according to
// stateful.recycle in the job version that it ran. It returns the zero time if the disk is not
// retained, for example because a successor has taken it over.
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

// DisksUntil returns the latest retention time of a stopped job's disks, and their number.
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
