package reconcile

import (
	"fmt"
	"time"

	"github.com/berthd/berth/internal/lib/times"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// An instance of a stateful group on an unreachable node may still be running. Its successor is
// safe to place only if one of these holds:
//
//   - An operator has removed the node (`berth node remove`) or force-stopped the allocation
//     (`berth alloc stop -force`).
//   - on_disconnect.stop_after, the group's stop time and a margin have passed since the node was
//     marked down. The agent lost contact before that, so it has already stopped the instance.
//   - All its data is on shared storage, and both disconnectMargin and the wait for the node
//     (disconnect.go) have passed. The instance may still run, but the successor's agent waits for
//     the storage lease before it starts.
//   - All its data is in volumes whose pools have a fence, and the margin has passed. The instance is
//     cut off from its volumes before the successor can open them.
//
// Without stop_after, the successor waits for the node or for an operator.

// disconnectMargin allows for clock skew between servers and for slow agents.
const disconnectMargin = volumerules.SilenceMargin

// mayRun reports whether an allocation that should have stopped may still be running.
func (r *reconciler) mayRun(g *group, a *berthv1.Alloc) bool {
	if a.Ended() || r.Node(a.GetNodeId()) == nil {
		return false
	}
	if r.nodeUp(a) {
		return true // it may run until its agent reports the exit
	}
	return r.waitUntil(r.fencedAt(g, a))
}

// waitsForNode handles an allocation on an unreachable node and reports whether it may still be
// running. If so, the instance waits, and continues if the node returns.
func (r *reconciler) waitsForNode(g *group, a *berthv1.Alloc) bool {
	node := r.Node(a.GetNodeId())
	deadline, ok := r.replaceableAt(g, a)
	if node == nil {
		r.markLost(g, a)
		return false
	}
	if !r.waitUntil(deadline, ok) {
		r.change(a, lost(r.unreachableReason(g, a)))
		g.outcome.Stopped++
		return false
	}
	r.live++
	if a.GetStatus() != berthv1.Alloc_unknown {
		reason := reasonMayRun
		if ok {
			reason = fmt.Sprintf(reasonNodeAway+": it may keep running there until %s, when %s", deadline.UTC().Format(time.RFC3339), r.describeFence(g, a))
		}
		r.change(a, &berthv1.AllocChange{Status: berthv1.Alloc_unknown.Enum(), StatusReason: reason})
	}
	return true
}

// replaceableAt returns when an instance on an unreachable node may get a successor. It returns
// false if the instance waits for the node or for an operator.
func (r *reconciler) replaceableAt(g *group, a *berthv1.Alloc) (time.Time, bool) {
	at, ok := r.fencedAt(g, a)
	if ok && (g.hasLostAfter() || g.spec.Leased()) { // otherwise stop_after alone sets the deadline
		at = times.Later(at, r.waitFor(g, a).lostAt)
	}
	return at, ok
}

// waitUntil reports whether at is in the future, and if so schedules an evaluation for it.
// Without a deadline, it always returns true.
func (r *reconciler) waitUntil(at time.Time, hasDeadline bool) bool {
	if !hasDeadline {
		return true
	}
	if r.Now.Before(at) {
		r.wake(at)
		return true
	}
	return false
}

// fencedAt returns the time by which the agent of an unreachable node has stopped an allocation. It
// returns false if the agent does not stop it.
func (r *reconciler) fencedAt(g *group, a *berthv1.Alloc) (time.Time, bool) {
	spec := r.Version(a.GetJobVersion()).GroupNamed(a.GetGroup())
	if spec == nil {
		spec = g.spec
	}
	node := r.Node(a.GetNodeId())
	switch down := node.GetStatusTime().AsTime(); {
	case spec.Leased():
		return down.Add(disconnectMargin), true // allows time for an agent that is only restarting
	case r.fencedByPools(g, a):
		return times.Later(times.Later(down, r.Listening).Add(disconnectMargin), r.defaultWait(node).turn.At), true
	}
	return volumerules.StoppedBy(spec, node)
}

// fencedByPools reports whether all of an allocation's data is in volumes whose pools have a fence.
func (r *reconciler) fencedByPools(g *group, a *berthv1.Alloc) bool {
	return r.Fences != nil && !g.keepsDisks() && r.Fences(a)
}

// describeFence describes the event that ends the wait for an instance on an unreachable node.
func (r *reconciler) describeFence(g *group, a *berthv1.Alloc) string {
	if r.fencedByPools(g, a) {
		return "it is cut off from its volumes"
	}
	if g.spec.Leased() {
		return "a successor can wait for the lease on its disks"
	}
	return "its agent has stopped it (on_disconnect.stop_after)"
}

// unreachableReason returns the reason for marking an instance on an unreachable node as lost.
func (r *reconciler) unreachableReason(g *group, a *berthv1.Alloc) string {
	if r.fencedByPools(g, a) {
		return reasonNodeDown + "; it is cut off from its volumes before a successor opens them"
	}
	if g.spec.Leased() {
		return reasonLeaseDecides
	}
	return reasonStoppedAway
}

// explainHeld explains why an instance waits for a predecessor that may still be running.
func (r *reconciler) explainHeld(g *group, holder *berthv1.Alloc) *berthv1.Explanation {
	node := r.Node(holder.GetNodeId())
	name := node.GetName()
	if name == "" {
		name = holder.GetNodeId()
	}
	x := &berthv1.Explanation{
		Needs: fmt.Sprintf("%s[%d] must not run twice, and allocation %s may still run on %s, which is %s",
			g.spec.GetName(), holder.GetIndex(), holder.GetId(), name, node.GetStatus()),
		Remedies: []string{fmt.Sprintf("reconnect %s, so that its agent reports the allocation's status", name)},
	}
	if at, ok := r.fencedAt(g, holder); ok {
		x.Remedies = append(x.Remedies, fmt.Sprintf("wait until %s: by then %s", at.UTC().Format(time.RFC3339), r.describeFence(g, holder)))
	}
	x.Remedies = append(x.Remedies,
		fmt.Sprintf("if the node is permanently gone: berth node remove %s", name),
		fmt.Sprintf("if the allocation has certainly stopped: berth alloc stop -force %s", holder.GetId()))
	if _, ok := r.fencedAt(g, holder); !ok {
		x.Remedies = append(x.Remedies, "set on_disconnect.stop_after, so that a disconnected agent stops the instance")
	}
	return x
}
