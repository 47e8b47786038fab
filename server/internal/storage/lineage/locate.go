package lineage

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// Source tells where an allocation gets its instance's data. With neither Volume nor Err, it gets a new volume.
type Source struct {
	Volume *berthv1.Volume
	// Err is why the allocation must wait. Volume is then the volume that it waits for, if that is known.
	Err error
	// Abandoned is the volume that a new one replaces, and EmptyReason tells the user why. Both may be empty.
	Abandoned   *berthv1.Volume
	EmptyReason string
	// Earlier is the latest allocation that has run, or nil.
	Earlier *berthv1.Alloc
}

// Locate follows an allocation's predecessors to the one that owns a volume. It does not pass one that has run,
// because older data would be outdated.
func Locate(view *state.View, a *berthv1.Alloc, now time.Time) Source {
	s := search{view: view, alloc: a, earlier: LastToRun(view, a), group: volumerules.GroupOf(view, a), volumes: VolumesOfInstance(view, a), now: now}
	source := s.run()
	source.Earlier = s.earlier
	return source
}

// LastToRun returns the latest of an allocation, which may be nil, and its predecessors that has run, or nil.
func LastToRun(view *state.View, a *berthv1.Alloc) *berthv1.Alloc {
	for a != nil && !a.Ran() {
		a = view.Alloc(a.GetPreviousAlloc())
	}
	return a
}

type search struct {
	view    *state.View
	alloc   *berthv1.Alloc
	earlier *berthv1.Alloc
	group   *berthv1.Group
	volumes []*berthv1.Volume
	now     time.Time
}

func (s search) run() Source {
	for p := s.alloc; ; {
		if v := OwnedBy(s.volumes, p.GetId()); v != nil {
			return s.found(v, p)
		}
		node, restore := s.view.Node(p.GetNodeId()), versionOf(s.view, p).GetRestore()
		unreported := p != s.alloc && node != nil && !volumerules.HasDirectories(node) && !p.Ended() // an old agent starts without asking
		switch previous := s.view.Alloc(p.GetPreviousAlloc()); {
		case p.Ran() || handedOver(s.view, p) || unreported:
			return s.unrecorded(p)
		case restore.AppliesTo(p):
			return s.restored(restore.GetDiskId())
		case previous != nil:
			p = previous
		case OwnedBy(s.volumes, p.GetPreviousAlloc()) != nil:
			return s.found(OwnedBy(s.volumes, p.GetPreviousAlloc()), p)
		case s.orphan(p) != nil:
			return s.found(s.orphan(p), p)
		case p.GetPreviousAlloc() != "" && !s.group.Leased():
			return s.missing(p.GetPreviousAlloc())
		default:
			return Source{}
		}
	}
}

// found returns a volume that allocation p leads to, unless the instance must wait for it or gives it up.
func (s search) found(v *berthv1.Volume, p *berthv1.Alloc) Source {
	if orphan := s.orphan(p); v.GetState().GetMissing() && orphan != nil && !orphan.GetState().GetMissing() {
		v = orphan
	}
	switch node := s.view.Node(v.GetNodeId()); {
	case volumerules.Doomed(v):
		return Source{Abandoned: v, EmptyReason: "its earlier disks were deleted"}
	case s.group.Leased() || volumerules.OnlyShared(v) || v.GetNodeId() == s.alloc.GetNodeId() || !node.Silent():
		return Source{Volume: v}
	case v.GetStatus() == berthv1.Volume_creating:
		return Source{Abandoned: v}
	}
	source := s.onSilentNode(s.view.Node(v.GetNodeId()), v.GetNodeName())
	if source.Err == nil {
		source.Abandoned = v
	} else {
		source.Volume = v
	}
	return source
}

// unrecorded continues the search at an allocation that has run, and owns no volume.
func (s search) unrecorded(p *berthv1.Alloc) Source {
	if orphan := s.orphan(p); orphan != nil && !Receives(s.view, s.alloc) {
		return s.found(orphan, p)
	}
	for _, v := range s.volumes {
		if s.group.Leased() && volumerules.OnlyShared(v) && volumerules.Owner(s.view, v) != nil {
			return s.found(v, p)
		}
	}
	switch node := s.view.Node(p.GetNodeId()); {
	case s.group.Leased() || Receives(s.view, s.alloc) || versionOf(s.view, p).GroupNamed(p.GetGroup()).Leased():
		return Source{}
	case !versionOf(s.view, p).KeepsDisks(p.GetGroup()):
		return Source{EmptyReason: fmt.Sprintf("allocation %s had no persistent disks", p.GetId())}
	case node.Silent():
		return s.onSilentNode(node, p.GetNodeName())
	case !volumerules.HasDirectories(node):
		return Source{Err: problem.New(problem.Unavailable, "", "the disks are on node %s, whose agent is too old to move them", node.GetName()).
			WithRemedy("upgrade that agent, which restarts no workload")}
	}
	return s.missing(p.GetId())
}

// onSilentNode decides about data on a node that is unreachable, or nil because it was removed.
func (s search) onSilentNode(node *berthv1.Node, name string) Source {
	protected := s.view.Job(s.alloc.GetNamespace(), s.alloc.GetJob()).GetProtected()
	switch {
	case node == nil:
		return Source{EmptyReason: fmt.Sprintf("node %s, which had the disks, was removed", name)}
	case s.group.GetStateful() == nil && !protected && givesUp(s.group.GetOnDisconnect(), node, s.now):
		return Source{EmptyReason: fmt.Sprintf("node %s is down; the old disks go to the recycle bin when it returns", name)}
	}
	return Source{Err: problem.New(problem.Unavailable, "", "the disks are on node %s, which is down", name).
		WithRemedy("bring the node back, or run berth alloc start-empty %s", s.alloc.GetId())}
}

// givesUp reports whether a policy lets an instance start without the disks on a node that is down.
func givesUp(p *berthv1.DisconnectPolicy, node *berthv1.Node, now time.Time) bool {
	if p.GetLostAfter() == nil {
		return false
	}
	return p.Replace == nil || p.GetReplace() || now.Sub(node.GetStatusTime().AsTime()) >= p.GetLostAfter().AsDuration()
}

func (s search) missing(allocID string) Source {
	return Source{Err: problem.New(problem.Unavailable, "", "no node reports the current disks of allocation %s", allocID).
		WithRemedy("restore them from %s, or run berth alloc start-empty %s", problem.Command("berth recycle list"), s.alloc.GetId())}
}

// restored returns the item of the recycle bin that a version of the job starts with.
func (s search) restored(id string) Source {
	for _, v := range s.volumes {
		if v.GetState().GetId() == id && volumerules.Owner(s.view, v) == nil && !volumerules.Doomed(v) {
			return s.found(v, s.alloc)
		}
	}
	return Source{Err: problem.New(problem.Unavailable, "", "the recycle bin no longer has the disks %s, which the job restores", id).
		WithRemedy("restore a backup again, or run berth alloc start-empty %s", s.alloc.GetId())}
}

// orphan returns the data of an allocation that followed p, and that a restored cluster snapshot lacks, or nil.
func (s search) orphan(p *berthv1.Alloc) *berthv1.Volume {
	var items []*berthv1.RetainedDisk
	for _, v := range s.volumes {
		items = append(items, volumerules.AsRetained(v))
	}
	if i := slices.Index(items, berthv1.NewestOrphan(items, cmp.Or(s.earlier, p), nil)); i >= 0 && !volumerules.Doomed(s.volumes[i]) {
		return s.volumes[i]
	}
	return nil
}
