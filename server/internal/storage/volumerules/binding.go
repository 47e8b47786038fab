package volumerules

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/footprint"
)

// Claimant is an instance that is about to be placed.
type Claimant struct {
	// Alloc has the instance's namespace, job, group, index and predecessor, but no node.
	Alloc *berthv1.Alloc
	// Ignored is an allocation whose claims do not count, because it exits first.
	Ignored string
	// Moves is set for the trial placement of a stopped VM that is to be moved.
	Moves bool
	// Gang is set if the instance is placed together with others.
	Gang bool
	// Pending are allocations that have been proposed, and are not in the state yet.
	Pending []*berthv1.Alloc
	// Silence returns the time since which the leader has known that a node is silent. It is nil in the
	// FSM, which leaves the waiting for silent nodes to the planner and to OpenVolume.
	Silence func(*berthv1.Node) time.Time
	Now     time.Time
}

// Binding is a group's volume block resolved for one instance.
type Binding struct {
	Grant *berthv1.VolumeGrant
	// Volume is nil if the placement creates the volume.
	Volume *berthv1.Volume
	// NodeID is the only node that can run the instance, or "".
	NodeID string
	// NeedsMiB is the space that a local pool must have on the instance's node.
	NeedsMiB uint64
	// Floating is set if Float can release the instance from the volume's node.
	Floating bool
	// Err is why the instance cannot be placed anywhere. If Retry is set, that changes at that time.
	Err   *problem.Error
	Retry time.Time

	s    State
	spec *berthv1.VolumeSpec // the volume's settings after the placement
	copy *berthv1.VolumeCopy // the move that the placement starts
}

// GrantOf returns the claim of an instance, without its pool.
func GrantOf(request *berthv1.VolumeRequest, namespace string, index uint32) *berthv1.VolumeGrant {
	grant := request.Grant(namespace)
	if request.GetPerInstance() != nil {
		grant.Name = fmt.Sprintf("%s-%d", grant.GetName(), index)
	}
	return grant
}

// InPool reports whether a volume block refers to volumes in a pool.
func InPool(s State, request *berthv1.VolumeRequest, namespace string) bool {
	return request.GetPerInstance() != nil || request.GetType() != berthv1.VolumeHost && Find(s, namespace, request.Grant(namespace).GetName()) != nil
}

// Bind resolves a volume block for which InPool is true.
func Bind(s State, c *Claimant, request *berthv1.VolumeRequest) *Binding {
	b := &Binding{s: s, Grant: GrantOf(request, c.Alloc.GetNamespace(), c.Alloc.GetIndex())}
	b.Volume = Find(s, b.Grant.GetNamespace(), b.Grant.GetName())
	b.Grant.Shared = b.Volume.GetSpec().GetShared()
	var err error
	switch {
	case c.Gang && b.Grant.GetShared() && b.Grant.GetAccess() == berthv1.AccessSingleWriter:
		err = problem.New(problem.Unsupported, "", "a gang cannot be the single writer of volume %s", b.Grant.GetName()).
			WithRemedy("set %s", problem.Attribute("access", "shared"))
	case c.Gang && !b.Grant.GetShared() && !IsDirectory(b.Volume) && (b.Grant.GetAccess() != berthv1.AccessReadOnly || b.Volume == nil):
		err = problem.New(problem.Unsupported, "", "a gang cannot write to volume %s, which is in a pool", b.Grant.GetName()).
			WithRemedy("set %s, or use a volume that was created with %s",
				problem.Attribute("access", "read-only"), problem.Flag("shared").Or(problem.Attribute("shared", true)))
	case b.Volume.GetState().GetVm() != "" && b.Volume.GetState().GetVm() != c.Alloc.GetJob():
		err = problem.New(problem.Conflict, "", "volume %s is a disk of vm %q", b.Grant.GetName(), b.Volume.GetState().GetVm()).WithRemedy("set another source")
	case InstanceOf(b.Volume) != nil:
		err = ErrInstanceVolume(b.Volume).WithRemedy("set another source")
	case IsDirectory(b.Volume) && request.GetPerInstance() != nil:
		err = problem.New(problem.Exists, "", "volume %s exists, but has no size", b.Grant.GetName()).WithRemedy("set another source, or delete the volume")
	case b.Volume == nil:
		err = b.create(request.GetPerInstance())
	default:
		b.locate(c, request.GetPerInstance())
		claimErr, followErr := b.checkClaims(c), b.follow(c) // follow also completes the binding
		err = cmp.Or(claimErr, followErr, b.checkGrowth())
		b.Floating = err == nil && b.floats(c)
	}
	if err != nil {
		b.Err = problem.From(err)
	}
	return b
}

// create binds the volume of an instance that has none yet.
func (b *Binding) create(template *berthv1.VolumeSpec) error {
	namespace := b.Grant.GetNamespace()
	for range b.s.VolumesNamed(namespace, b.Grant.GetName()) {
		return problem.New(problem.Exists, "", "volume %s exists, but is not in a pool", b.Grant.GetName()).WithRemedy("set another source, or delete the volume")
	}
	b.spec = proto.CloneOf(template)
	if b.spec.GetClone() != "" {
		source, err := InheritFromClone(b.s, namespace, b.spec)
		if err != nil {
			return err
		}
		if b.NodeID = source.GetNodeId(); b.spec.GetShared() {
			return problem.New(problem.Unsupported, "", "the volume of an instance cannot be a clone of the shared volume %s", source.GetName()).
				WithRemedy("restore a backup of it instead")
		}
	}
	b.spec.Pool = cmp.Or(b.spec.GetPool(), DefaultPool(b.s, namespace))
	b.Grant.Pool = b.spec.GetPool()
	pool, err := UsablePool(b.s, namespace, b.spec.GetPool())
	if err = cmp.Or(err, checkQuota(b.s, namespace, b.spec.GetSizeMib())); err != nil {
		return err
	}
	if pool.Local() {
		b.NeedsMiB = b.spec.GetSizeMib()
		return nil
	}
	return SpaceOf(b.s, pool).Check("", b.spec.GetSizeMib())
}

// locate binds an existing volume to where its data is, or will be. A per-instance volume adopts the
// settings of its block that can change.
func (b *Binding) locate(c *Claimant, template *berthv1.VolumeSpec) {
	v := b.Volume
	b.spec, b.Grant.Pool, b.NodeID = v.GetSpec(), v.GetState().GetPool(), v.GetNodeId()
	if move := v.GetState().GetMove(); move != nil {
		b.Grant.Pool, b.NodeID = move.GetPool(), move.GetNodeId()
	}
	if template != nil && !c.Alloc.GetIncoming() {
		b.spec = proto.CloneOf(b.spec)
		b.spec.Iops, b.spec.BandwidthMib, b.spec.Follow = template.GetIops(), template.GetBandwidthMib(), template.GetFollow()
		b.spec.Snapshot, b.spec.Backup = template.GetSnapshot(), template.GetBackup()
		b.spec.SizeMib = max(b.spec.GetSizeMib(), template.GetSizeMib())
	}
}

func (b *Binding) checkGrowth() error {
	if b.spec.GetSizeMib() <= footprint.Size(b.Volume) {
		return nil
	}
	next := proto.CloneOf(b.Volume)
	next.Spec = b.spec
	return CheckChange(b.s, b.Volume, next)
}

// follow lets a local volume move with its instance: in a live migration, or off a draining node.
func (b *Binding) follow(c *Claimant) error {
	v, node := b.Volume, b.s.Node(b.Volume.GetNodeId())
	switch move := v.GetState().GetMove(); {
	case move != nil && (c.Alloc.GetIncoming() || move.GetMethod() != berthv1.VolumeCopy_offline):
		return Busy(v)
	case move != nil || v.GetNodeId() == "":
		return nil
	case c.Alloc.GetIncoming():
		b.copy = &berthv1.VolumeCopy{Method: berthv1.VolumeCopy_migration}
	case b.spec.GetFollow() && node.GetDrain() != nil && !node.Silent() && !c.Gang:
		b.copy = &berthv1.VolumeCopy{Method: berthv1.VolumeCopy_offline}
	default:
		return nil
	}
	for _, claim := range b.claims(c) {
		if id := claim.Alloc.GetId(); id != c.Ignored && !migratesTo(claim.Alloc, c.Alloc) {
			return b.inUse(claim)
		}
	}
	if err := Immovable(b.s, v); err != nil {
		return err
	}
	b.NodeID, b.NeedsMiB = "", spaceToMove(v, b.spec.GetSizeMib())
	return nil
}

func (b *Binding) claims(c *Claimant) []Claim {
	claims := Claims(b.s, b.Volume)
	for _, a := range c.Pending {
		if grant := a.GetAssignment().Volume(b.Grant.GetNamespace(), b.Grant.GetName()); grant != nil {
			claims = append(claims, Claim{a, grant.GetAccess()})
		}
	}
	return claims
}

// checkClaims binds the instance to the node of the claims that it can share the volume with, and
// returns an error for any other.
func (b *Binding) checkClaims(c *Claimant) error {
	claims := b.claims(c)
	if len(claims) >= MaxClaims {
		return problem.New(problem.Exhausted, "", "volume %s has reached the limit of %d claims", b.Grant.GetName(), MaxClaims).WithRemedy("clone the volume")
	}
	for _, held := range claims {
		sameNode := c.Alloc.ShallowCopy()
		sameNode.NodeId = held.Alloc.GetNodeId()
		switch node := b.s.Node(held.Alloc.GetNodeId()); {
		case held.Alloc.GetId() == c.Ignored || !held.excludesOn(b.Volume, Claim{c.Alloc, b.Grant.GetAccess()}):
		case IsDirectory(b.Volume) && held.Alloc.GetNodeId() == b.NodeID: // the node's own accounting decides, and can preempt
		case node.Silent() && b.NodeID == "":
			if err := b.takeOver(c, held, node); err != nil {
				return err
			}
		case held.excludesOn(b.Volume, Claim{sameNode, b.Grant.GetAccess()}) || b.NodeID != "" && b.NodeID != node.GetId():
			return b.inUse(held)
		default:
			b.NodeID = node.GetId()
		}
	}
	return nil
}

func (b *Binding) inUse(held Claim) error {
	return problem.New(problem.Conflict, "", "volume %s is in use by %s on %s", b.Grant.GetName(), held.Alloc.Name(), b.s.Node(held.Alloc.GetNodeId()).GetName()).
		WithRemedy("wait for %s to exit, or stop it", held.Alloc.Name())
}

// takeOver returns an error unless the instance may succeed a claim on a silent node.
func (b *Binding) takeOver(c *Claimant, held Claim, node *berthv1.Node) error {
	a := held.Alloc
	lost := a.GetStatus() == berthv1.Alloc_lost
	switch sameGroup := a.GetJob() == c.Alloc.GetJob() && a.GetGroup() == c.Alloc.GetGroup(); {
	case held.Access == berthv1.AccessReadOnly:
		return nil
	case a.Wanted() && !lost && !(sameGroup && (a.GetIndex() == c.Alloc.GetIndex() || held.Access == berthv1.AccessShared)):
		return b.inUse(held)
	case c.Silence == nil:
		return nil
	}
	at, ok := StoppedBy(GroupOf(b.s, a), node)
	event := "its agent has stopped it (on_disconnect.stop_after)"
	if !b.Grant.GetShared() && NodePool(node, b.Grant.GetPool()).GetFences() || WriterOf(b.Volume, a.GetId()) == nil {
		if at, ok, event = c.Silence(node).Add(SilenceMargin), true, "it is fenced"; lost {
			return nil
		}
	}
	err := problem.New(problem.Conflict, "", "volume %s may still be written by %s on %s, which is %s", b.Grant.GetName(), a.Name(), node.GetName(), node.GetStatus())
	switch {
	case !ok:
		return err.WithRemedy("%s: reconnect %s or fence it through its BMC; if it is powered off, run berth alloc stop -force %s",
			NoFence(b.Volume), node.GetName(), a.GetId())
	case c.Now.Before(at):
		b.Retry = at
		return err.WithRemedy("wait until %s, when %s", at.UTC().Format(time.RFC3339), event)
	}
	return nil
}

// Refuses returns why a node cannot have the volume that the instance brings along, or "".
func (b *Binding) Refuses(nodeID string) string {
	switch {
	case b.copy == nil, b.staysOn(nodeID):
	case nodeID == b.Volume.GetNodeId():
		return "volume " + b.Grant.GetName() + " is leaving the node"
	case len(b.Volume.GetState().GetSnapshots()) > 0 && b.s.Node(nodeID).AgentFeatureLevel() < VMSnapshotLevel:
		return "the node's agent is too old to receive the snapshots of volume " + b.Grant.GetName()
	case IsDirectory(b.Volume) && !HasDirectories(b.s.Node(nodeID)):
		return "the node's agent is too old to receive the directory " + b.Grant.GetName()
	case HasLeftover(b.Volume, Place{b.Grant.GetPool(), nodeID}):
		return "an old copy of volume " + b.Grant.GetName() + " is being destroyed on the node"
	}
	return ""
}

// Record returns the volume after the instance has been placed as an allocation.
func (b *Binding) Record(allocID string, node *berthv1.Node) *berthv1.Volume {
	v := proto.CloneOf(b.Volume)
	if v == nil {
		home := node
		if b.NeedsMiB == 0 {
			home = nil
		}
		id := sha256.Sum256([]byte(allocID + b.Grant.GetName()))
		v = New(b.Grant.GetNamespace(), b.Grant.GetName(), fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:16]), b.spec, home)
		v.State.RestoreUnresolved = b.spec.GetRestore() != "" && b.s.FeatureLevel() >= footprint.AccountingLevel
	} else {
		SetSpec(v, b.spec)
	}
	if b.copy != nil && !b.staysOn(node.GetId()) {
		v.State.Move = &berthv1.VolumeCopy{Method: b.copy.GetMethod(), Pool: b.Grant.GetPool(), NodeId: node.GetId(), AllocId: allocID}
	}
	nodes := []string{node.GetId()}
	for _, claim := range Claims(b.s, v) {
		nodes = append(nodes, claim.Alloc.GetNodeId())
	}
	slices.Sort(nodes)
	v.State.ClaimNodes = slices.Compact(nodes)
	v.State.UsedSinceRestore = v.GetSpec().GetRestore() != "" && b.s.FeatureLevel() >= footprint.AccountingLevel
	return v
}

// SetSpec replaces a volume's settings, and marks the volume as outdated if a node must apply them.
func SetSpec(v *berthv1.Volume, spec *berthv1.VolumeSpec) {
	old := v.GetSpec()
	if spec.GetSizeMib() != old.GetSizeMib() || spec.GetIops() != old.GetIops() || spec.GetBandwidthMib() != old.GetBandwidthMib() {
		v.State.Outdated = true
	}
	v.Spec = spec
}
