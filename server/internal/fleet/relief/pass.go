package relief

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
)

// pass is one attempt to relieve all nodes.
type pass struct {
	*history
	view     *state.View
	now      time.Time
	memory   func(nodeID string, now time.Time) *berthv1.NodeMemory
	mover    Mover
	log      *slog.Logger
	requests int
}

// run starts the next moves. It returns an entry for each node that is short of memory: why no VM can leave it, or "".
func (p *pass) run(ctx context.Context) (obstacles map[string]string) {
	p.expire(p.now)
	obstacles = map[string]string{}
	for n := range p.view.NodesWithConditions() {
		if n.GetStatus() == berthv1.Node_ready && n.Condition(berthv1.ConditionMemoryShortage) != nil {
			obstacles[n.GetId()] = p.relieve(ctx, n)
		}
	}
	return obstacles
}

// relieve starts a move from a node unless it has one, and returns why that is impossible, or "".
func (p *pass) relieve(ctx context.Context, n *berthv1.Node) (obstacle string) {
	m := p.memory(n.GetId(), p.now)
	if p.busy(n.GetId()) || m.GetShortageMib() == 0 {
		return ""
	}
	destinations := p.destinations(n)
	for _, vm := range byUrgency(m) {
		a := p.view.Alloc(vm.GetAllocId())
		if a.GetNodeId() != n.GetId() || !a.Wanted() || a.Terminal() {
			continue
		}
		reason := p.move(ctx, a, needsOf(a, vm, m), destinations)
		if reason == "" {
			return ""
		}
		obstacle = cmp.Or(obstacle, reason)
	}
	return obstacle
}

// needsOf returns the MiB that a VM will use on another node, where its balloon is empty and its pages are not merged. A
// merged page counts for only one of the VMs that share it.
func needsOf(a *berthv1.Alloc, vm *berthv1.VMMemory, node *berthv1.NodeMemory) uint64 {
	needs := vm.GetUsedMib() + vm.GetBalloonMib()
	if vm.GetMergeable() {
		needs += node.GetMergedMib()
	}
	return max(min(needs, scheduler.UseOf(a.GetAssignment()).MemoryMiB), vm.GetUsedMib())
}

// byUrgency returns the VMs in the order in which they should leave: paused ones, then the smallest that ends the shortage,
// then the largest.
func byUrgency(m *berthv1.NodeMemory) []*berthv1.VMMemory {
	class := func(vm *berthv1.VMMemory) int {
		switch {
		case vm.GetPaused():
			return 0
		case vm.GetUsedMib() >= m.GetShortageMib():
			return 1
		}
		return 2
	}
	return slices.SortedFunc(slices.Values(m.GetVms()), func(a, b *berthv1.VMMemory) int {
		bySize := cmp.Compare(b.GetUsedMib(), a.GetUsedMib())
		if class(a) == 1 {
			bySize = -bySize
		}
		return cmp.Or(cmp.Compare(class(a), class(b)), bySize, cmp.Compare(a.GetAllocId(), b.GetAllocId()))
	})
}

// busy reports whether a node sends or receives a VM, or has done so too recently for its measurement to show it.
func (p *pass) busy(nodeID string) bool {
	for a := range p.view.AllocsByNode(nodeID) {
		if a.Awaits() {
			p.moving[nodeID] = p.now
		}
		if a.GetAssignment().OvercommittedMiB() == 0 || a.Terminal() {
			continue
		}
		for next := range p.view.AllocsByJob(a.GetNamespace(), a.GetJob()) {
			if next.GetPreviousAlloc() == a.GetId() && next.GetIncoming() && next.Wanted() && !next.Terminal() {
				p.moving[nodeID], p.moving[next.GetNodeId()] = p.now, p.now
				p.attempts[attempt{a.GetId(), next.GetNodeId()}] = outcome{at: p.now} // a failure counts from its end
			}
		}
	}
	_, busy := p.moving[nodeID]
	return busy
}

// destination is a node with the memory that it can spare.
type destination struct {
	*berthv1.Node
	spare uint64
}

// destinations returns the nodes that may take a VM from a node, those with the most spare memory first.
func (p *pass) destinations(from *berthv1.Node) (all []destination) {
	pool := cmp.Or(from.GetPool(), "default")
	overcommits := fleetkind.MemoryRatio(p.view.Resource, pool) > 1
	for n := range p.view.Nodes("") {
		if cmp.Or(n.GetPool(), "default") != pool || n.GetId() == from.GetId() || n.GetEligibility() != berthv1.Node_eligible || !scheduler.Undisturbed(n) {
			continue
		}
		if m := p.memory(n.GetId(), p.now); m != nil {
			all = append(all, destination{n, m.GetSpareMib()})
		} else if !overcommits && !p.hasOvercommittedVMs(n.GetId()) { // its grants are all the proof that is needed
			all = append(all, destination{n, unlimited})
		}
	}
	slices.SortStableFunc(all, func(a, b destination) int { return cmp.Compare(b.spare, a.spare) })
	return all
}

const unlimited = ^uint64(0)

func (p *pass) hasOvercommittedVMs(nodeID string) bool {
	for row := range p.view.AllocRowsByNode(nodeID) {
		if row.HoldsGrant() && row.Assignment().OvercommittedMiB() > 0 {
			return true
		}
	}
	return false
}

// move offers a VM to the destinations that can hold it. It returns why it stays, or "" if it has left or may leave soon.
func (p *pass) move(ctx context.Context, a *berthv1.Alloc, needs uint64, destinations []destination) (obstacle string) {
	name := a.GetNamespace() + "/" + a.Name()
	for _, t := range a.GetTasks() {
		if t.GetStays() != nil {
			return fmt.Sprintf("%s cannot migrate live: %s", name, t.GetStays().GetReason())
		}
	}
	waiting := false
	for _, to := range destinations {
		if to.spare < needs {
			break
		}
		key := attempt{a.GetId(), to.GetId()}
		if earlier, tried := p.attempts[key]; tried {
			obstacle = cmp.Or(obstacle, earlier.reason, fmt.Sprintf("the migration of %s to %s failed", name, to.GetName()))
			continue
		}
		if p.requests >= maxAttempts || p.busy(to.GetId()) {
			waiting = true
			continue
		}
		p.requests++
		if _, err := p.mover.Migrate(ctx, a, to.GetId(), false); err != nil {
			p.attempts[key] = outcome{p.now, problem.From(err).Reason}
			obstacle = cmp.Or(obstacle, p.attempts[key].reason)
			continue
		}
		p.attempts[key], p.moving[a.GetNodeId()], p.moving[to.GetId()] = outcome{at: p.now}, p.now, p.now
		p.log.Info("moving a VM off a node that is short of memory", "alloc", a.GetId(), "from", a.GetNodeName(), "to", to.GetName())
		return ""
	}
	if waiting {
		return ""
	}
	return cmp.Or(obstacle, fmt.Sprintf("no other node can spare the %s that %s uses", bytesize.Format(needs<<20), name))
}
