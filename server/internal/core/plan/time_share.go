package plan

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/rows"
	"github.com/berthd/berth/server/internal/core/state"
)

// The evaluation that wakes or places an instance of a time share also reduces the grants of the other side, so the
// capacity is never free in between. The other side stays in service until then. See scheduler.TimeShare.

// timeShareRetry is the interval at which unplaced instances are tried again, because the tests that wake a
// blocked job do not count what the other side could lend.
const timeShareRetry = 10 * time.Second

// timeShareJobs returns the jobs with which a job shares time, including itself, or nil.
func timeShareJobs(spec *berthv1.Job) (names []string) {
	for _, g := range spec.GetGroups() {
		names = append(names, g.GetTimeShare().GetJobs()...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// timeShare is a time share's instances, with the grants that they had before any change.
type timeShare struct {
	scheduler.TimeShare
	before map[*scheduler.Sharer]*berthv1.Alloc
}

// sharerOf returns an allocation of a job as an instance of a time share, or nil if it takes no turns in it.
func sharerOf(view *state.View, job *berthv1.Job, share *berthv1.TimeShareMembership, a *berthv1.Alloc) *scheduler.Sharer {
	g := job.GroupNamed(a.GetGroup())
	if job.GetStopped() || g.GetTimeShare().GetId() != share.GetId() || !g.SharesTime(a.GetIndex()) || a.GetCanary() || a.GetIncoming() || a.Dormant() {
		return nil
	}
	own := view.JobVersion(a.GetNamespace(), a.GetJob(), a.GetJobVersion()).GroupNamed(a.GetGroup())
	return &scheduler.Sharer{Group: cmp.Or(own, g), Alloc: a, Resting: g.Resting()}
}

// timeShareOf returns the instances of a time share. resizing and pending hold the changes in flight, and may be nil.
func timeShareOf(view *state.View, fleet *scheduler.Fleet, namespace string, share *berthv1.TimeShareMembership,
	resizing map[string]*resize, pending map[rows.ID]pendingAlloc,
) *timeShare {
	t := &timeShare{TimeShare: scheduler.TimeShare{Fleet: fleet}, before: map[*scheduler.Sharer]*berthv1.Alloc{}}
	add := func(a *berthv1.Alloc, inFlight bool) {
		if m := sharerOf(view, view.Job(namespace, a.GetJob()), share, a); m != nil && fleet.Slot(a.GetNodeId()) >= 0 {
			m.Fixed, t.before[m] = inFlight, a
			t.Members = append(t.Members, m)
		}
	}
	for _, name := range share.GetJobs() {
		for a := range view.AllocsByJob(namespace, name) {
			if a.Wanted() && !a.Terminal() && a.HoldsGrant() {
				add(resizing[a.GetId()].resized(a), false)
			}
		}
	}
	for _, p := range pending {
		if p.job.namespace == namespace && slices.Contains(share.GetJobs(), p.job.name) {
			add(p.alloc(), true)
		}
	}
	slices.SortFunc(t.Members, func(a, b *scheduler.Sharer) int { return cmp.Compare(a.Alloc.GetId(), b.Alloc.GetId()) })
	return t
}

func (l *Loop) timeShare(j *job, g *berthv1.Group) *timeShare {
	t := timeShareOf(l.view, l.fleet, j.key.namespace, g.GetTimeShare(), l.resizing, l.pending)
	t.Members = slices.DeleteFunc(t.Members, func(m *scheduler.Sharer) bool { return l.occupancy.stopping[m.Alloc.GetId()] })
	return t
}

// awaitsWake reports whether the side that has the turn has instances, and none of them has been woken. A quota, a
// lack of capacity or a paused scheduler can prolong that.
func (t *timeShare) awaitsWake() (waits bool) {
	for _, m := range t.Members {
		if m.Resting {
			continue
		}
		if !m.Alloc.Reduced() {
			return false
		}
		waits = true
	}
	return waits
}

// undo restores the grants in the fleet after an attempt that has placed and resized nothing.
func (t *timeShare) undo() {
	for _, m := range t.Members {
		t.Fleet.ChangeAlloc(m.Alloc, t.before[m])
		m.Alloc = t.before[m]
	}
}

// keepServing drops the reductions of a job's resting groups whose other side has yet to be woken.
func (l *Loop) keepServing(j *job) {
	if j.sharesWith == nil {
		return
	}
	result := &j.work.result
	for _, g := range j.work.spec.GetGroups() {
		if len(result.Reductions) > 0 && g.Resting() && l.timeShare(j, g).awaitsWake() {
			result.Reductions = slices.DeleteFunc(result.Reductions, func(a *berthv1.Alloc) bool {
				return a.GetGroup() == g.GetName() && g.SharesTime(a.GetIndex()) && !a.Halted()
			})
		}
	}
}

// proposeLoans proposes the changed grants of the resting side.
func (l *Loop) proposeLoans(j *job, b *batch, t *timeShare) {
	growth := map[*scheduler.Sharer]int64{}
	var changed []*scheduler.Sharer
	for _, m := range t.Members {
		if old := t.before[m]; old != nil && !proto.Equal(old.GetAssignment(), m.Alloc.GetAssignment()) {
			growth[m] = int64(scheduler.UseOf(m.Alloc.GetAssignment()).MemoryMiB) - int64(scheduler.UseOf(old.GetAssignment()).MemoryMiB) +
				int64(scheduler.HolderOf(m.Alloc, 0).Milli()) - int64(scheduler.HolderOf(old, 0).Milli())
			changed = append(changed, m)
		}
	}
	slices.SortStableFunc(changed, func(a, b *scheduler.Sharer) int { return cmp.Compare(growth[a], growth[b]) })
	for _, m := range changed {
		a, version := m.Alloc, m.Alloc.GetJobVersion()
		if inFlight := l.resizing[a.GetId()]; inFlight != nil {
			version = inFlight.version
		}
		l.proposeGrant(j, b, a, &berthv1.AllocChange{AllocId: a.GetId(), Standby: new(true), JobVersion: version, Assignment: a.GetAssignment()})
	}
}

// borrow takes from the resting side what the first n instances of a set need to be woken or resized.
func (l *Loop) borrow(j *job, b *batch, set *askSet, n int) {
	g := j.work.spec.GroupNamed(set.name())
	if g.GetTimeShare() == nil || g.Resting() {
		return
	}
	t, ids := l.timeShare(j, g), map[string]bool{}
	for _, ask := range set.asks[:n] {
		ids[ask.Previous.GetId()] = l.resizing[ask.Previous.GetId()] == nil
	}
	resized := false
	t.Resize(ids, func(a *berthv1.Alloc) (*berthv1.Assignment, error) {
		to, err := l.resizeGrant(j, set, a)
		resized = resized || err == nil
		return to, err
	})
	if !resized {
		t.undo()
	}
	l.proposeLoans(j, b, t)
}

// settleTimeShares ends an evaluation by adjusting the resting sides of the job's time shares.
func (l *Loop) settleTimeShares(j *job, b *batch) {
	w, groups := j.work, map[uint64]*berthv1.Group{}
	if j.sharesWith == nil || w.settled {
		return
	}
	w.settled = true
	for _, g := range w.spec.GetGroups() {
		if g.GetTimeShare() != nil {
			groups[g.GetTimeShare().GetId()] = g
		}
	}
	for _, id := range slices.Sorted(maps.Keys(groups)) {
		t := l.timeShare(j, groups[id])
		if t.awaitsWake() {
			continue
		}
		t.Lend(nil)
		if l.proposeLoans(j, b, t); !w.proposed && len(w.result.Asks) == 0 {
			l.rejoin(j, b, t)
		}
	}
	if w.unplaced > 0 {
		j.retry = true
		l.schedule(j, w.now.Add(timeShareRetry), berthv1.Evaluation_timer)
	}
}

// wakeTimeShares evaluates the other jobs of a job's time shares after one of its instances has appeared, started,
// changed its role or exited.
func (l *Loop) wakeTimeShares(j *job, before, after *state.AllocRow, now time.Time) {
	if j.sharesWith == nil || !after.Exists() || before.Exists() && before.Status() == after.Status() && before.Standby() == after.Standby() {
		return
	}
	for _, name := range j.sharesWith {
		if other := l.jobs[jobKey{j.key.namespace, name}]; other != nil {
			other.retry = true
			l.schedule(other, l.debounceTime(other, now), berthv1.Evaluation_alloc_changed)
		}
	}
	if after.Terminal() {
		l.await(j) // the resting side gets the freed capacity before the queue
	}
}
