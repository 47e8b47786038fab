package scheduler

import (
	"cmp"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Trial simulates placements and preemptions on a fleet. The fleet must not be used for anything
// else until Undo has reverted the trial.
type Trial struct {
	f         *Fleet
	holdersOn func(nodeID string) []Holder
	budget    func(GroupKey) int

	steps   []step
	removed map[string]bool // IDs of the removed allocations
	budgets map[GroupKey]int
	// gangs and namespaces list the holders of each gang and of each namespace with a quota. They
	// are nil until indexHolders has run.
	gangs, namespaces map[string][]Holder
	// protected marks the gangs that have a Fixed or Bounded member.
	protected map[string]bool
}

// step is a placement or a removal that Undo reverts.
type step struct {
	group     *Group
	placement Placement
	removed   *berthv1.Alloc
	charged   bool // the removal used the group's disruption budget
}

// NewTrial starts a simulation. holdersOn returns the allocations that hold grants on a node, in
// any order. budget returns how many running instances a group may still lose, and is called only
// for Bounded holders.
func NewTrial(f *Fleet, holdersOn func(nodeID string) []Holder, budget func(GroupKey) int) *Trial {
	return &Trial{f: f, holdersOn: holdersOn, budget: budget, removed: map[string]bool{}, budgets: map[GroupKey]int{}}
}

// Undo reverts all changes to the fleet.
func (t *Trial) Undo() { t.undoTo(0) }

func (t *Trial) undoTo(n int) {
	for _, s := range slices.Backward(t.steps[n:]) {
		if s.removed == nil {
			t.f.Undo(s.group, s.placement)
			continue
		}
		delete(t.removed, s.removed.GetId())
		t.f.ChangeAlloc(nil, s.removed)
		if s.charged {
			t.budgets[groupOf(s.removed)]++
		}
	}
	t.steps = t.steps[:n]
}

// Place places as many instances as fit without preemption. It may place part of a gang.
func (t *Trial) Place(ask *Ask) []Placement {
	placed, _ := Place(t.f, []*Ask{ask.asPartial()})
	for _, p := range placed {
		t.steps = append(t.steps, step{group: ask.Group, placement: p})
	}
	return placed
}

// TakeOut removes an allocation from the fleet as if it had exited.
func (t *Trial) TakeOut(a *berthv1.Alloc) {
	if !t.removed[a.GetId()] {
		t.removed[a.GetId()] = true
		t.f.ChangeAlloc(a, nil)
		t.steps = append(t.steps, step{removed: a})
	}
}

// PutBack reverts TakeOut.
func (t *Trial) PutBack(a *berthv1.Alloc) {
	if t.removed[a.GetId()] {
		delete(t.removed, a.GetId())
		t.f.ChangeAlloc(nil, a)
		t.steps = slices.DeleteFunc(t.steps, func(s step) bool { return s.removed != nil && s.removed.GetId() == a.GetId() })
	}
}

// evict removes holders and charges those that were not stopping to their disruption budgets.
func (t *Trial) evict(holders []Holder) {
	for i := range holders {
		h := &holders[i]
		if t.removed[h.Alloc.GetId()] {
			continue
		}
		t.TakeOut(h.Alloc)
		if h.Bounded && h.Up && !h.Ending {
			key := groupOf(h.Alloc)
			t.budgets[key] = t.budgetLeft(key) - 1
			t.steps[len(t.steps)-1].charged = true
		}
	}
}

// budgetLeft returns how many more running instances a group with a disruption budget may lose.
func (t *Trial) budgetLeft(key GroupKey) int {
	n, ok := t.budgets[key]
	if !ok {
		n = t.budget(key)
		t.budgets[key] = n
	}
	return n
}

// unavailable reports whether removing h would free nothing, because h is already removed or a
// hold will take its resources.
func (t *Trial) unavailable(h *Holder) bool {
	return t.removed[h.Alloc.GetId()] || t.f.isAwaited(h.Alloc)
}

// indexHolders fills gangs and namespaces on its first call. It visits every allocation.
func (t *Trial) indexHolders() {
	if t.gangs != nil {
		return
	}
	t.gangs, t.namespaces, t.protected = map[string][]Holder{}, map[string][]Holder{}, map[string]bool{}
	for _, n := range t.f.nodes {
		if n.node == nil {
			continue
		}
		for _, h := range t.holdersOn(n.node.GetId()) {
			if h.Gang != "" && !h.Ending {
				t.gangs[h.Gang] = append(t.gangs[h.Gang], h)
				t.protected[h.Gang] = t.protected[h.Gang] || h.Fixed || h.Bounded
			}
			if namespace := h.Alloc.GetNamespace(); t.f.quotas.Limited(namespace) && n.node.ChargesQuota(t.f.level) {
				t.namespaces[namespace] = append(t.namespaces[namespace], h)
			}
		}
	}
	for _, members := range t.gangs {
		slices.SortFunc(members, func(a, b Holder) int { return cmp.Compare(a.Alloc.GetId(), b.Alloc.GetId()) })
	}
}

// stopping returns a namespace's allocations that are already stopping. The namespace must have a
// quota.
func (t *Trial) stopping(namespace string) (stopping []Holder) {
	t.indexHolders()
	for _, h := range t.namespaces[namespace] {
		if h.Ending && !t.removed[h.Alloc.GetId()] {
			stopping = append(stopping, h)
		}
	}
	return stopping
}
