package plan

import (
	"context"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/fsm"
	"github.com/berthd/berth/server/internal/storage/lineage"
	"github.com/berthd/berth/server/state"
)

// The loop decides when to evaluate the jobs on a draining node, and when the drain is complete.
// Reconcile decides which allocations move.

// drains holds the IDs of the nodes with an incomplete drain. The value is true if the node must
// be checked again.
type drains map[string]bool

// track adds or removes a node according to its drain. n is nil if the node was removed.
func (d drains) track(id string, n *berthv1.Node) {
	if n.GetDrain() != nil && n.GetDrain().GetDoneTime() == nil {
		d[id] = true
	} else {
		delete(d, id)
	}
}

// allocEnded records that an allocation on a node has terminated.
func (d drains) allocEnded(node string) {
	if _, draining := d[node]; draining {
		d[node] = true
	}
}

// drainsChanged reports whether a node's drain has changed.
func drainsChanged(before, after *berthv1.Node) bool {
	return !proto.Equal(before.GetDrain(), after.GetDrain())
}

// checkDrains checks the draining nodes that have changed. It evaluates the system jobs of a node
// that runs nothing else, and completes the drain of an empty node.
func (l *Loop) checkDrains(ctx context.Context, now time.Time) {
	for _, id := range slices.Sorted(maps.Keys(l.drains)) {
		if !l.drains[id] {
			continue
		}
		l.drains[id] = false
		drain := l.nodes[id].GetDrain()
		others, system := jobsOnNode(l.view, id)
		switch {
		case len(others) > 0:
		case len(system) > 0 && !drain.GetIgnoreSystem():
			for _, key := range system {
				l.schedule(l.job(key.namespace, key.name), now, berthv1.Evaluation_node_changed)
			}
		case l.awaitsDisks(id) || l.awaitsVolumes(id, drain.GetStopInPlace() || drain.GetDeadline() != nil && !now.Before(drain.GetDeadline().AsTime())):
		default:
			done := proto.Clone(drain).(*berthv1.Drain)
			done.DoneTime = timestamppb.New(now)
			l.completeDrain(ctx, now, id, done)
		}
	}
}

// awaitsDisks reports whether the node has disks that an instance still needs in order to start on
// another node. The next change to that instance's job rechecks the drains.
func (l *Loop) awaitsDisks(node string) bool {
	awaited := AwaitedDisks(l.view, l.nodes[node])
	for _, a := range awaited {
		l.job(a.GetNamespace(), a.GetJob()).holdsDrain = true
	}
	return len(awaited) > 0
}

// AwaitedDisks returns the terminated allocations on a draining node whose disks have yet to move.
func AwaitedDisks(view *state.View, node *berthv1.Node) []*berthv1.Alloc {
	return slices.DeleteFunc(lineage.NewIndex(view).Awaited(node.GetId()), func(a *berthv1.Alloc) bool {
		return node.GetDrain().GetStopInPlace() && a.GetNextAlloc() == "" // without a successor, the instance waits for this node
	})
}

// recheck marks all drains for another check if any drain is waiting for the job's disks.
func (d drains) recheck(j *job) {
	if !j.holdsDrain {
		return
	}
	j.holdsDrain = false
	for node := range d {
		d[node] = true
	}
}

// completeDrain proposes the completion of a drain. A failure is retried by the next check.
func (l *Loop) completeDrain(ctx context.Context, now time.Time, id string, done *berthv1.Drain) {
	l.inFlight++
	p := &proposal{entry: &entry{}, drainedNode: id}
	go func() {
		p.result, p.err = l.cfg.Proposer.Propose(ctx, fsm.NewEntry(now, func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_NodesChanged{NodesChanged: &berthv1.NodesChanged{NodeIds: []string{id}, Drain: done}}
		}))
		l.deliver(ctx, p)
	}()
}

// jobsOnNode returns the jobs with live allocations on a node, with system jobs listed separately.
func jobsOnNode(view *state.View, node string) (others, system []jobKey) {
	for a := range view.AllocRowsByNode(node) {
		if a.Terminal() {
			continue
		}
		key := jobKey{a.Namespace(), a.Job()}
		if view.Job(key.namespace, key.name).GetType() == berthv1.Job_system {
			system = append(system, key)
		} else {
			others = append(others, key)
		}
	}
	return others, system
}

// occupied returns the Input.Occupied function for a view.
func occupied(view *state.View) func(node string) bool {
	return func(node string) bool {
		others, _ := jobsOnNode(view, node)
		return len(others) > 0
	}
}
