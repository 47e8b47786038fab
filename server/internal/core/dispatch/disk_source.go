package dispatch

import (
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/lineage"
)

// diskSearch finds the current disks of an instance for its new allocation.
type diskSearch struct {
	view  *state.View
	alloc *berthv1.Alloc
	// relay asks a node to send disks. NotFound and Denied mean that the node has no current disks
	// for the instance.
	relay func(node *berthv1.Node, order *berthv1.SendDiskOrder) error
	// visited holds the ID of alloc, followed by the IDs of the predecessors that were skipped.
	visited []string
}

func (s *diskSearch) job(a *berthv1.Alloc) *berthv1.Job {
	return s.view.JobVersion(a.GetNamespace(), a.GetJob(), a.GetJobVersion())
}

// run relays the disks of the newest predecessor that has any. It returns NotFound only if the
// allocation may start with empty disks.
func (s *diskSearch) run() error {
	for a := s.alloc; ; {
		s.visited = append(s.visited, a.GetId())
		p := s.view.Alloc(a.GetPreviousAlloc())
		switch {
		case a.GetPreviousAlloc() == "":
			return s.relayOrphan(a, problem.New(problem.NotFound, "", "no earlier allocation had disks"))
		case p == nil:
			return s.relayOrphan(a, s.errMissing(a.GetPreviousAlloc()))
		}
		node := s.view.Node(p.GetNodeId())
		persistent := s.job(p).KeepsLocalDisks(p.GetGroup())
		err := s.relayFrom(p, node, persistent)
		switch {
		case problem.Is(err, problem.Denied):
			return s.relayOrphan(p, s.errMissing(p.GetId()))
		case !problem.Is(err, problem.NotFound):
			return err
		case !p.Ran():
			a = p
		case !persistent || node == nil || isUnreachable(node):
			return err
		default:
			return s.relayOrphan(p, s.errMissing(p.GetId()))
		}
	}
}

func isUnreachable(n *berthv1.Node) bool {
	return n.GetStatus() == berthv1.Node_down || n.GetStatus() == berthv1.Node_disconnected
}

// relayFrom relays the disks of predecessor p. If p's node is down, the instance waits for it, unless its
// group gives the disks up with on_disconnect.lost_after.
func (s *diskSearch) relayFrom(p *berthv1.Alloc, node *berthv1.Node, persistent bool) error {
	g := s.job(s.alloc).GroupNamed(s.alloc.GetGroup())
	switch {
	case !persistent:
		return problem.New(problem.NotFound, "", "allocation %s had no persistent disks on its node", p.GetId())
	case node == nil:
		return problem.New(problem.NotFound, "", "node %s, which had the disks, was removed", p.GetNodeName())
	case !isUnreachable(node):
		return s.relay(node, &berthv1.SendDiskOrder{AllocId: p.GetId(), Lineage: s.visited})
	case g.GetStateful() == nil && !s.view.Job(s.alloc.GetNamespace(), s.alloc.GetJob()).GetProtected() && givesUp(g.GetOnDisconnect(), node):
		return problem.New(problem.NotFound, "", "node %s is down; the old disks go to the recycle bin when it returns", node.GetName())
	}
	return problem.New(problem.Unavailable, "", "the disks are on node %s, which is down", node.GetName()).
		WithRemedy("bring the node back, or run berth alloc start-empty %s", s.alloc.GetId())
}

// givesUp reports whether a policy lets an instance start without the disks on a node that is down.
func givesUp(p *berthv1.DisconnectPolicy, node *berthv1.Node) bool {
	if p.GetLostAfter() == nil {
		return false
	}
	return p.Replace == nil || p.GetReplace() || time.Since(node.GetStatusTime().AsTime()) >= p.GetLostAfter().AsDuration()
}

func (s *diskSearch) errMissing(id string) error {
	return problem.New(problem.Unavailable, "", "no node reports the current disks of allocation %s", id).
		WithRemedy("restore them from %s, or run berth alloc start-empty %s", problem.Command("berth recycle list"), s.alloc.GetId())
}

// relayOrphan relays the disks of an allocation that replaced allocation a, but whose record was
// lost in a snapshot restore. If no node reports such disks, it returns fallback.
func (s *diskSearch) relayOrphan(a *berthv1.Alloc, fallback error) error {
	d := berthv1.NewestOrphan(lineage.Retained(s.view), a, s.visited)
	if d == nil {
		return fallback
	}
	err := s.relay(s.view.Node(d.GetNodeId()), &berthv1.SendDiskOrder{AllocId: d.GetId(), Lineage: s.visited})
	if problem.Is(err, problem.NotFound) { // the report was out of date
		return s.errMissing(a.GetId())
	}
	return err
}

// relayRetained relays a disk that an operator restores from the recycle bin. An allocation
// requests its own ID if a snapshot restore assigned it again after its disks had been transferred
// to a successor.
func (s *diskSearch) relayRetained(id string) error {
	if id == s.alloc.GetId() {
		s.visited = []string{id}
		return s.relayOrphan(s.alloc, s.errMissing(id))
	}
	for _, d := range lineage.Retained(s.view) {
		if d.GetId() == id && lineage.Restorable(d, s.alloc.GetNamespace()) {
			return s.relay(s.view.Node(d.GetNodeId()), &berthv1.SendDiskOrder{AllocId: id})
		}
	}
	return problem.New(problem.NotFound, "disk_id", "the recycle bin has no disk %s", id)
}
