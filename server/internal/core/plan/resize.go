package plan

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/core/state"
)

// resize is a proposed grant that the fleet already uses. It stays in Loop.resizing until it
// appears in the view.
type resize struct {
	entry *entry
	to    *berthv1.Assignment
	// version is the job version that the grant is for.
	version uint64
}

// resized returns a copy of an allocation with the new grant, or a itself if s is nil.
func (s *resize) resized(a *berthv1.Alloc) *berthv1.Alloc {
	if s == nil || a == nil {
		return a
	}
	c := a.ShallowCopy()
	c.Assignment = s.to
	return c
}

// resize resizes up to limit instances in place. Those that do not fit their nodes are queued for
// replacement after the job's other asks, or before them if they are being woken.
func (l *Loop) resize(j *job, b *batch, set *askSet, limit int) int {
	n, rest := min(len(set.asks), limit), []reconcile.Ask(nil)
	l.borrow(j, b, set, n)
	for _, ask := range set.asks[:n] {
		current := l.view.Alloc(ask.Previous.GetId())
		if current == nil || !current.Wanted() || current.Terminal() {
			continue // that change triggers another evaluation
		}
		if l.resizing[current.GetId()] != nil {
			continue
		}
		addresses := addressRequest(j.work.spec, &ask)
		if addresses.Keep = current.GetAssignment(); hasAttachments(ask.Group) && checkAddresses(l.view, l.addresses.Trial(), addresses) != nil {
			rest = append(rest, ask) // its replacement explains the missing address
			continue
		}
		to, err := l.resizeGrant(j, set, current)
		if err != nil {
			rest = append(rest, ask)
			continue
		}
		if hasAttachments(ask.Group) {
			to, _ = l.grantAddresses(to, addresses)
		}
		change := &berthv1.AllocChange{AllocId: current.GetId(), JobVersion: cmp.Or(ask.Job, j.work.spec).GetVersion()}
		if ask.Wakes {
			change.Standby = new(false)
		}
		if !proto.Equal(to, current.GetAssignment()) {
			change.Assignment = to
		}
		l.proposeGrant(j, b, current, change).holdAddresses(j.key.namespace, to)
		if o := j.work.outcomes[set.name()]; o != nil {
			o.Updated, o.Wanted = o.Updated+1, o.Wanted-1
		}
	}
	set.asks, set.remaining = set.asks[n:], set.remaining-n
	switch {
	case len(rest) == 0:
	case rest[0].Wakes:
		j.work.asks = slices.Insert(j.work.asks, 1, set.replacing(rest))
	default:
		j.work.asks = append(j.work.asks, set.replacing(rest))
	}
	return n
}

// resizeGrant resizes an allocation in the fleet. An instance that is being woken may use the
// capacity that was preempted for it.
func (l *Loop) resizeGrant(j *job, set *askSet, a *berthv1.Alloc) (to *berthv1.Assignment, err error) {
	if !set.asks[0].Wakes {
		return l.fleet.Resize(set.group, a)
	}
	l.withAccess(l.access(j, asksOf([]*askSet{set}, true), true), func() { to, err = l.fleet.Resize(set.group, a) })
	return to, err
}

// proposeGrant adds a change to the batch. Its grant, if it has one, is already in the fleet.
func (l *Loop) proposeGrant(j *job, b *batch, a *berthv1.Alloc, change *berthv1.AllocChange) *entry {
	e := b.addChange(j, change)
	if change.Assignment != nil {
		l.resizing[a.GetId()] = &resize{e, change.Assignment, change.GetJobVersion()}
		l.occupancy.invalidate(a.GetNodeId())
	}
	return e
}

// replacing returns a copy of the set for asks that could not be resized.
func (s *askSet) replacing(asks []reconcile.Ask) *askSet {
	rest := *s
	rest.asks, rest.remaining, rest.resizes = asks, len(asks), false
	return &rest
}

// resizedInView converts an allocation change into the form that the fleet needs, taking any
// resize in flight into account.
func (l *Loop) resizedInView(before, after *state.AllocRow) (from, to *berthv1.Alloc) {
	from, to = before.Alloc(), after.Alloc()
	id := from.GetId()
	s := l.resizing[id]
	if s == nil {
		return from, to
	}
	from = s.resized(from)
	if to == nil || !to.HoldsGrant() || proto.Equal(to.GetAssignment(), s.to) {
		delete(l.resizing, id)
		return from, to
	}
	return from, s.resized(to)
}

// rollBackResize rolls back a resize that was not committed.
func (l *Loop) rollBackResize(id string) {
	s := l.resizing[id]
	if s == nil {
		return
	}
	delete(l.resizing, id)
	if current := l.view.Alloc(id); current != nil {
		l.fleet.ChangeAlloc(s.resized(current), current)
		l.occupancy.invalidate(current.GetNodeId())
		l.markNodeFreed(current.GetNodeId())
	}
}

// reapplyResizes applies the resizes in flight to a rebuilt fleet.
func (l *Loop) reapplyResizes() {
	for id, s := range l.resizing {
		current := l.view.Alloc(id)
		if current == nil || !current.HoldsGrant() || s.entry.completed || proto.Equal(current.GetAssignment(), s.to) {
			delete(l.resizing, id)
			continue
		}
		l.fleet.ChangeAlloc(current, s.resized(current))
	}
}
