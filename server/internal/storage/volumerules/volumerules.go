// Package volumerules holds the rules for volumes in storage pools: which node may use a volume,
// which claims exclude each other, and how much a pool can hold. The plan loop and the volume
// controller follow them, and the FSM enforces them. The package is deterministic.
package volumerules

import (
	"cmp"
	"iter"
	"slices"
	"strings"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// RenameLevel is the feature level from which a volume's name can change.
	RenameLevel = 4
	// MaxClaims limits the allocations that use one volume, because its record lists them.
	MaxClaims = 256
	// SilenceMargin is how long a silent node's writer is left alone. It allows for a restarting
	// agent, and for clock skew between servers.
	SilenceMargin = 30 * time.Second
)

// State is the part of the replicated state that the rules read.
type State interface {
	FeatureLevel() uint32
	Namespace(name string) *berthv1.Namespace
	DeletedNamespace(name string) *berthv1.DeletedNamespace
	Node(id string) *berthv1.Node
	Nodes(start string) iter.Seq[*berthv1.Node]
	NodesWithStoragePool(pool string) iter.Seq[*berthv1.Node]
	NodesReportingPool(pool, start string) iter.Seq[*berthv1.Node]
	StorageNodesByLevel() iter.Seq[*berthv1.Node]
	LocalCapacityMiB(pool string) uint64
	NodesWithRetainedDisks() iter.Seq[*berthv1.Node]
	Alloc(id string) *berthv1.Alloc
	AllocRowsByNode(nodeID string) iter.Seq[*state.AllocRow]
	AllocRowsIn(namespace string) iter.Seq[*state.AllocRow]
	JobVersion(namespace, name string, version uint64) *berthv1.Job
	Resource(ref *berthv1.ResourceRef) *berthv1.Resource
	Resources(kind, namespace string) iter.Seq[*berthv1.Resource]
	Volumes(namespace string) iter.Seq[*berthv1.Volume]
	VolumesNamed(namespace, name string) iter.Seq[*berthv1.Volume]
	VolumesWithPrefix(namespace, prefix string) iter.Seq[*berthv1.Volume]
	VolumesWithID(id string) iter.Seq[*berthv1.Volume]
	DeletedVMHolders(namespace, volumeID string) iter.Seq[*berthv1.Volume]
	InstanceVolumes(namespace string) iter.Seq[*berthv1.Volume]
	VolumeLost(v *berthv1.Volume) bool
	ProvisionedMiB(pool, nodeID string) uint64
	ChargedMiB(namespace, pool string) uint64
	RecycledCount(namespace string, definitions bool) uint64
	OverlayBases(namespace string) map[string]uint64
	ImageBytes(namespace string) uint64
	ImagesIn(namespace string) iter.Seq[*berthv1.Image]
	ResolveImage(namespace, ref string) *berthv1.Image
	NodeCount() int
	AllocsByJob(namespace, job string) iter.Seq[*berthv1.Alloc]
	Job(namespace, name string) *berthv1.Job
	JobsWithDisks(namespace string) iter.Seq[*berthv1.Job]
}

// Find returns the volume in a pool that has this name, or nil.
func Find(s State, namespace, name string) *berthv1.Volume {
	for v := range s.VolumesNamed(namespace, name) {
		if v.GetSpec() != nil {
			return v
		}
	}
	return nil
}

// Name returns the name that users gave a volume. The record of a deleted volume has BinName.
func Name(v *berthv1.Volume) string {
	name, _, _ := strings.Cut(v.GetName(), "~")
	return name
}

// BinName returns the name of a volume's record in the recycle bin. It is not a valid volume name, so
// no job can claim the volume, and its own name is free again.
func BinName(v *berthv1.Volume) string { return Name(v) + "~" + v.GetState().GetId() }

// Deleted reports whether a volume is in the recycle bin or is being destroyed.
func Deleted(v *berthv1.Volume) bool { return v.GetState().GetDeleteTime() != nil }

// Stored returns the current record of a volume, which may have been renamed, deleted or restored, or nil.
func Stored(s State, v *berthv1.Volume) *berthv1.Volume {
	if live := Find(s, v.GetNamespace(), Name(v)); live != nil && live.GetState().GetId() == v.GetState().GetId() {
		return live
	}
	if deleted := Find(s, v.GetNamespace(), BinName(v)); deleted != nil || v.GetState().GetId() == "" || s.FeatureLevel() < RenameLevel {
		return deleted
	}
	for renamed := range s.VolumesWithID(v.GetState().GetId()) {
		if renamed.GetNamespace() == v.GetNamespace() {
			return renamed
		}
	}
	return nil
}

// Live iterates over the named volumes of a namespace that are not deleted, with or without a pool.
func Live(s State, namespace string) iter.Seq[*berthv1.Volume] {
	return func(yield func(*berthv1.Volume) bool) {
		for v := range s.Volumes(namespace) {
			if !Deleted(v) && !yield(v) {
				return
			}
		}
	}
}

// Counted iterates over the volumes that count towards max_count. A VM or a job counts instead of its volumes.
func Counted(s State, namespace string) iter.Seq[*berthv1.Volume] {
	return func(yield func(*berthv1.Volume) bool) {
		for v := range Live(s, namespace) {
			if v.GetState().GetVm() == "" && InstanceOf(v) == nil && !yield(v) {
				return
			}
		}
	}
}

// Claim is an allocation's use of a volume.
type Claim struct {
	Alloc  *berthv1.Alloc
	Access string
}

// Claims returns the claims on a volume in a pool, by allocation name. A claim ends when its
// allocation has exited or has been fenced, or when its node is removed.
func Claims(s State, v *berthv1.Volume) (claims []Claim) {
	for _, node := range v.GetState().GetClaimNodes() {
		if s.Node(node) == nil {
			continue
		}
		for row := range s.AllocRowsByNode(node) {
			grant := row.Assignment().Volume(v.GetNamespace(), v.GetName())
			if ClaimsInPool(grant, v) && row.HoldsGrant() && WriterOf(v, row.ID().String()).GetFenceTime() == nil {
				if a := row.Alloc(); !stranded(s, v, a) {
					claims = append(claims, Claim{a, grant.GetAccess()})
				}
			}
		}
	}
	slices.SortFunc(claims, func(a, b Claim) int {
		return cmp.Or(cmp.Compare(a.Alloc.Name(), b.Alloc.Name()), cmp.Compare(a.Alloc.GetId(), b.Alloc.GetId()))
	})
	return claims
}

// stranded reports whether an allocation was stopped while it waited, on a node that is now silent, for a
// local volume that never arrived. It can no longer open the volume, so its exit is not awaited.
func stranded(s State, v *berthv1.Volume, a *berthv1.Alloc) bool {
	elsewhere := v.GetNodeId() != "" && v.GetNodeId() != a.GetNodeId() && v.GetState().GetMove() == nil
	return elsewhere && !a.Wanted() && WriterOf(v, a.GetId()) == nil && s.Node(a.GetNodeId()).Silent()
}

// Excludes reports whether two claims cannot use a volume at the same time. Only readers may be on
// different nodes, because a volume's filesystem is not a cluster filesystem.
func (c Claim) Excludes(other Claim) bool {
	a, b := c.Alloc, other.Alloc
	reads, otherReads := c.Access == berthv1.AccessReadOnly, other.Access == berthv1.AccessReadOnly
	switch {
	case reads && otherReads, migratesTo(a, b), migratesTo(b, a):
		return false
	case a.GetNodeId() != b.GetNodeId():
		return true
	}
	return !reads && !otherReads && (c.Access != berthv1.AccessShared || other.Access != berthv1.AccessShared)
}

func migratesTo(from, to *berthv1.Alloc) bool {
	return to.GetIncoming() && to.GetPreviousAlloc() == from.GetId()
}

// WriterOf returns an allocation's entry among a volume's writers, or nil.
func WriterOf(v *berthv1.Volume, allocID string) *berthv1.VolumeWriter {
	for _, w := range v.GetState().GetWriters() {
		if w.GetAllocId() == allocID {
			return w
		}
	}
	return nil
}

// Blocker returns a writer that must close the volume, or be fenced, before a claim may open it.
func Blocker(s State, v *berthv1.Volume, c Claim) *berthv1.VolumeWriter {
	for _, w := range v.GetState().GetWriters() {
		if w.GetAllocId() != c.Alloc.GetId() && Blocks(s, v, w, c) {
			return w
		}
	}
	return nil
}

// Blocks reports whether a writer keeps another allocation's claim from opening the volume.
func Blocks(s State, v *berthv1.Volume, w *berthv1.VolumeWriter, c Claim) bool {
	switch {
	case w.GetFenceTime() != nil:
		return w.GetNodeId() == c.Alloc.GetNodeId() // the fence may cover the whole node
	case w.GetReadOnly() && s.Node(w.GetNodeId()).Silent():
		return false
	}
	holder := Claim{cmp.Or(s.Alloc(w.GetAllocId()), &berthv1.Alloc{Id: w.GetAllocId(), NodeId: w.GetNodeId()}), berthv1.AccessSingleWriter}
	if grant := holder.Alloc.GetAssignment().Volume(v.GetNamespace(), v.GetName()); grant != nil {
		holder.Access = grant.GetAccess()
	}
	return c.excludesOn(v, holder)
}

// defaultKillTimeout matches the default in the schema.
const defaultKillTimeout = 5 * time.Second

// StoppedBy returns the time by which the agent of a silent node has stopped a group's allocation. It
// returns false if the group has no on_disconnect.stop_after.
func StoppedBy(g *berthv1.Group, n *berthv1.Node) (time.Time, bool) {
	d := g.GetOnDisconnect().GetStopAfter().AsDuration()
	if d <= 0 {
		return time.Time{}, false
	}
	d += g.GetShutdownDelay().AsDuration() + SilenceMargin
	for _, t := range g.GetTasks() {
		if d += t.GetKillTimeout().AsDuration() + t.GetShutdownDelay().AsDuration(); t.GetKillTimeout() == nil {
			d += defaultKillTimeout
		}
	}
	return n.GetStatusTime().AsTime().Add(d), true
}

// GroupOf returns the group that an allocation runs, or nil.
func GroupOf(s State, a *berthv1.Alloc) *berthv1.Group {
	return s.JobVersion(a.GetNamespace(), a.GetJob(), a.GetJobVersion()).GroupNamed(a.GetGroup())
}

// Fences reports whether the storage can cut off an allocation from all the data that it writes.
// That requires a pool with a fence for each volume that the allocation writes to, unless
// writers on other nodes are allowed anyway.
func Fences(s State, a *berthv1.Alloc) (fences bool) {
	for _, grant := range a.GetAssignment().GetVolumes() {
		if grant.GetAccess() == berthv1.AccessReadOnly || grant.GetShared() && grant.GetAccess() == berthv1.AccessShared {
			continue
		}
		if fences = !grant.GetShared() && NodePool(s.Node(a.GetNodeId()), grant.GetPool()).GetFences(); !fences {
			return false
		}
	}
	return fences
}
