package reconcile

import (
	"cmp"
	"fmt"
	"time"

	"github.com/berthd/berth/internal/lib/times"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// An allocation on a node that is down is unknown at first: it is presumed to be running, and
// continues if the node returns (reconnect.go). When the wait ends, it is lost: it is stopped if the
// node returns, and its instance is placed again. docs/develop/design/scheduling.md gives the reasons for the defaults.

// outageGrace is how long an allocation stays unknown if its group does not set lost_after. It
// covers an outage of 60 s and the time that an agent needs to reconnect afterwards.
const outageGrace = 75 * time.Second

// Turn is the time until which a mass outage defers the handling of a node's allocations.
type Turn struct {
	At time.Time
	// Silent and Total count the nodes that went silent, and all nodes.
	Silent, Total int
}

// nodeWait describes how an allocation waits for its unreachable node.
type nodeWait struct {
	// lostAt is the end of the wait. Zero means that there is no wait.
	lostAt time.Time
	// replace is set if a replacement runs during the wait, starting at turn.
	replace bool
	turn    Turn
}

// hasLostAfter reports whether the group sets lost_after, which overrides the default policy.
// Canonical jobs always have an on_disconnect block, so its presence shows nothing.
func (g *group) hasLostAfter() bool { return g.spec.GetOnDisconnect().GetLostAfter() != nil }

// PatienceOf returns how long an instance of a group usually waits for a node that is down, until it is lost or a
// successor takes its place.
func PatienceOf(job *berthv1.Job, g *berthv1.Group) time.Duration {
	switch policy := g.GetOnDisconnect(); {
	case policy.GetLostAfter() == nil && g.GetStateful() != nil:
		return disconnectMargin
	case policy.GetLostAfter() == nil:
		return outageGrace
	case policy.Replaces() && job.GetType() != berthv1.Job_service:
		return 0
	default:
		return policy.GetLostAfter().AsDuration()
	}
}

// waitFor returns how an allocation on an unreachable node waits.
func (r *reconciler) waitFor(g *group, a *berthv1.Alloc) nodeWait {
	node, policy := r.Node(a.GetNodeId()), g.spec.GetOnDisconnect()
	down, replace := node.GetStatusTime().AsTime(), policy.Replaces()
	switch lostAfter := policy.GetLostAfter().AsDuration(); {
	case node == nil, g.hasLostAfter() && lostAfter <= 0:
		return nodeWait{}
	case g.hasLostAfter():
		return nodeWait{lostAt: down.Add(lostAfter), replace: replace}
	}
	wait := r.defaultWait(node)
	switch {
	case r.waitsForDisks(g, a):
		wait.lostAt = down.Add(indefinitely)
	case g.spec.GetStateful() != nil:
	case r.drainDue(a):
		return nodeWait{}
	default:
		wait.replace = replace && r.Job.GetType() == berthv1.Job_service && !r.isGang(g)
	}
	return wait
}

// defaultWait returns a wait of outageGrace. Time during which no leader could have received the
// node's heartbeats does not count, and neither does the time until the node's turn.
func (r *reconciler) defaultWait(node *berthv1.Node) (wait nodeWait) {
	if r.Turn != nil {
		wait.turn = r.Turn(node.GetId())
	}
	wait.lostAt = times.Later(times.Later(node.GetStatusTime().AsTime(), r.Listening), wait.turn.At).Add(outageGrace)
	return wait
}

// awaitNode marks an allocation on an unreachable node as unknown until lostAt, and as lost from
// then on. It reports whether the allocation is still awaited.
func (r *reconciler) awaitNode(g *group, a *berthv1.Alloc, lostAt time.Time) bool {
	if !r.waitUntil(lostAt, true) {
		r.markLost(g, a)
		return false
	}
	r.live++
	if a.GetStatus() != berthv1.Alloc_unknown {
		reason := reasonNodeAway
		if !g.hasLostAfter() && r.waitsForDisks(g, a) {
			reason += ": the instance waits for the node, which has its disks"
		}
		r.change(a, &berthv1.AllocChange{Status: berthv1.Alloc_unknown.Enum(), StatusReason: reason})
	}
	return true
}

// handleDisconnected handles the allocations of a service or batch job on unreachable nodes. The
// newest allocation at each index decides whether the instance is replaced.
func (r *reconciler) handleDisconnected(g *group, indexes *indexSet) {
	if len(g.unreachable) == 0 {
		return
	}
	lastExit := map[uint32]uint64{} // create revision of the newest exited allocation, by index
	for _, a := range g.exited {
		lastExit[a.GetIndex()] = a.GetCreateRevision()
	}
	for i, a := range g.unreachable { // by index, then by creation
		index, wait := a.GetIndex(), nodeWait{}
		if indexes.contains(index) {
			wait = r.waitFor(g, a)
		}
		awaited := r.awaitNode(g, a, wait.lostAt)
		ask := Ask{Index: index, Previous: a, Reschedules: a.GetReschedules()}
		switch {
		case i+1 < len(g.unreachable) && g.unreachable[i+1].GetIndex() == index:
		case wait.replace && a.GetNextAlloc() != "" && lastExit[index] > a.GetCreateRevision():
			// The replacement has exited, so the reschedule policy applies to it.
		case !indexes.take(index): // already replaced
		case !awaited:
			r.ask(g, ask)
		case r.waitUntil(wait.turn.At, true):
			r.recordDeferred(g, a, wait)
		case wait.replace:
			ask.Provisional = !g.hasLostAfter()
			r.ask(g, ask)
		}
	}
}

// recordDeferred records that a mass outage defers the replacement of an allocation.
func (r *reconciler) recordDeferred(g *group, a *berthv1.Alloc, wait nodeWait) {
	g.outcome.Wanted++
	r.result.Held++
	if g.outcome.Explanation != nil {
		return
	}
	at, name := wait.lostAt, cmp.Or(r.Node(a.GetNodeId()).GetName(), a.GetNodeId())
	if wait.replace {
		at = wait.turn.At
	}
	g.outcome.Explanation = &berthv1.Explanation{
		Needs: fmt.Sprintf("replacement is slowed down because %d of %d nodes went silent at once, which suggests a network failure; %s[%d] may still run on %s",
			wait.turn.Silent, wait.turn.Total, g.spec.GetName(), a.GetIndex(), name),
		Remedies: []string{
			"check the network between the nodes and the servers",
			fmt.Sprintf("wait until %s, when the instance is replaced", at.UTC().Format(time.RFC3339)),
			fmt.Sprintf("if the node is permanently gone: berth node remove %s", name),
		},
	}
}
