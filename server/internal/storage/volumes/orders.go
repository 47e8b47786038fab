package volumes

import (
	"context"
	"errors"
	"hash/fnv"
	"io"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// maxCandidates is the number of nodes among which nodeIn chooses.
const maxCandidates = 16

// qcow2Level is the feature level from which nodes may store disks as qcow2.
const qcow2Level = 5

// Stream exchanges frames with an agent. Close unblocks Send and Recv.
type Stream interface {
	Send(*berthv1.StreamFrame) error
	Recv() (*berthv1.StreamFrame, error)
	Close() error
}

// refusal is the error of an order that an agent has answered with a problem, or that was never
// sent. After any other error, the order may have been performed.
type refusal struct{ error }

func (r refusal) Unwrap() error { return r.error }

func hadNoEffect(err error) bool { return errors.As(err, &refusal{}) }

// refused marks an error, which may be nil, as a refusal.
func refused(err error) error {
	if err == nil {
		return nil
	}
	return refusal{err}
}

// open sends an order. The stream is closed when ctx is cancelled.
func (m *Manager) open(ctx context.Context, nodeID string, order *berthv1.VolumeOrder) (Stream, error) {
	if a := order.GetAction(); a != berthv1.VolumeOrder_probe && a != berthv1.VolumeOrder_stat && !createsRepository(order) {
		if err := m.cfg.VerifyLeader(ctx); err != nil { // a deposed leader's order may be outdated
			return nil, err
		}
	}
	stream, err := m.cfg.Open(ctx, nodeID, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Volume{Volume: order}})
	if err == nil {
		context.AfterFunc(ctx, func() { _ = stream.Close() })
	}
	return stream, err
}

// send has a node perform an order.
func (m *Manager) send(ctx context.Context, nodeID string, order *berthv1.VolumeOrder) (*berthv1.VolumeResult, error) {
	return m.sendAndFollow(ctx, nodeID, order, func(*berthv1.StreamFrame) {})
}

// sendAndFollow is like send, and passes the chunks of the answer to onChunk.
func (m *Manager) sendAndFollow(ctx context.Context, nodeID string, order *berthv1.VolumeOrder, onChunk func(*berthv1.StreamFrame)) (*berthv1.VolumeResult, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := m.open(ctx, nodeID, order)
	if err != nil {
		return nil, err
	}
	return receive(ctx, stream, func(f *berthv1.StreamFrame) error { onChunk(f); return nil })
}

// receive reads an agent's answer, and passes its chunks to onChunk.
func receive(ctx context.Context, stream Stream, onChunk func(*berthv1.StreamFrame) error) (result *berthv1.VolumeResult, err error) {
	for err == nil {
		var frame *berthv1.StreamFrame
		switch frame, err = stream.Recv(); {
		case ctx.Err() != nil:
			err = context.Cause(ctx)
		case errors.Is(err, io.EOF):
			err = problem.New(problem.Unavailable, "", "the agent closed the stream before it had finished")
		case frame.GetProblem() != nil:
			err = refused(problem.FromProto(frame.GetProblem()))
		case frame.GetDone():
			return result, nil
		case frame.GetVolume() != nil:
			result = frame.GetVolume()
		case frame.GetChunk() != nil:
			err = onChunk(frame)
		}
	}
	return nil, err
}

// order sends an order for a volume to a node, or to the appropriate node if nodeID is empty.
func (m *Manager) order(ctx context.Context, view *state.View, v *berthv1.Volume, nodeID string, order *berthv1.VolumeOrder) (_ *berthv1.VolumeResult, err error) {
	if nodeID == "" {
		if nodeID, err = nodeFor(view, v); err != nil {
			return nil, err
		}
	}
	if order.Access, err = m.access(view, v); err != nil {
		return nil, refused(err)
	}
	if order.GetAction() == berthv1.VolumeOrder_create && v.GetSpec().GetRestore() != "" {
		return m.sendRestoring(ctx, v, nodeID, order)
	}
	return m.send(ctx, nodeID, order)
}

// nodeFor returns the node that has a volume open, or else one that can open it.
func nodeFor(view *state.View, v *berthv1.Volume) (string, error) {
	place := volumerules.PlaceOf(v)
	if shared := volumerules.InstanceOf(v).GetShared(); volumerules.OnlyShared(v) && len(shared) > 0 {
		return nodeWithStorage(view, v.GetState().GetId(), shared)
	}
	if v.GetSpec().GetShared() {
		return nodeForShared(view, v, anyNode)
	}
	for _, w := range v.GetState().GetWriters() {
		unreachable := view.Node(w.GetNodeId()).Silent()
		if place.NodeID == "" && w.GetFenceTime() == nil && !(w.GetReadOnly() && unreachable) {
			place.NodeID = w.GetNodeId()
		}
	}
	return nodeIn(view, place, v.GetState().GetId(), anyNode)
}

// nodeForShared is nodeFor for a shared volume, which any node can open in addition to its writers.
func nodeForShared(view *state.View, v *berthv1.Volume, accept func(*berthv1.Node) bool) (string, error) {
	pool, place := volumerules.Pool{Name: v.GetState().GetPool()}, volumerules.PlaceOf(v)
	for _, w := range v.GetState().GetWriters() {
		if n := view.Node(w.GetNodeId()); w.GetFault() == "" && pool.Serves(n) && accept(n) {
			return w.GetNodeId(), nil
		}
	}
	return nodeIn(view, place, v.GetState().GetId(), accept)
}

// nodeWithStorage is nodeIn for a node that can reach each of an instance's directories. shared must not be empty.
func nodeWithStorage(view *state.View, seed string, shared []*berthv1.SharedDirectory) (string, error) {
	return nodeIn(view, volumerules.Place{Pool: shared[0].GetStorage()}, seed, func(n *berthv1.Node) bool {
		lacks := func(d *berthv1.SharedDirectory) bool { return !volumerules.Pool{Name: d.GetStorage()}.Serves(n) }
		return volumerules.HasDirectories(n) && !slices.ContainsFunc(shared, lacks)
	})
}

func anyNode(*berthv1.Node) bool { return true }

// nodeIn returns a place's node, or for a shared pool an acceptable node that has the pool. The choice
// depends on seed, so that a repeated order goes to the same node.
func nodeIn(view *state.View, place volumerules.Place, seed string, accept func(*berthv1.Node) bool) (string, error) {
	pool, reason := volumerules.Pool{Name: place.Pool}, "no node is ready"
	if n := view.Node(place.NodeID); place.NodeID != "" {
		switch {
		case pool.Serves(n):
			return place.NodeID, nil
		case n == nil:
			reason = "was removed"
		case n.GetStatus() != berthv1.Node_ready:
			reason = n.GetName() + " is " + n.GetStatus().String()
		default:
			reason = n.GetName() + ": " + scheduler.PoolRefuses(n, place.Pool)
		}
		return "", refused(problem.New(problem.Conflict, "node", "the volume's node %s", reason).WithRemedy("try again when the node is ready"))
	}
	best, bestHash, candidates := "", uint32(0), 0
	for n := range volumerules.NodesAround(view, place.Pool, seed) {
		if pool.Serves(n) && accept(n) {
			h := fnv.New32a()
			if _, _ = h.Write([]byte(n.GetId() + seed)); h.Sum32() >= bestHash {
				best, bestHash = n.GetId(), h.Sum32()
			}
			if candidates++; candidates == maxCandidates {
				break
			}
		} else if p := volumerules.NodePool(n, place.Pool).GetProblem(); p != "" {
			reason = n.GetName() + ": " + p
		}
	}
	if best == "" {
		return "", refused(problem.New(problem.Conflict, "pool", "no node can use storage pool %s (%.300s)", place.Pool, reason).WithRemedy("see berth volume pools"))
	}
	return best, nil
}

// credentials returns the items of a variable, given as "NAMESPACE/NAME". owner is for errors.
func (m *Manager) credentials(view *state.View, variable, owner string) (map[string]string, error) {
	if variable == "" {
		return nil, nil
	}
	namespace, name, _ := strings.Cut(variable, "/")
	v, err := m.cfg.Keyring.Decrypt(view, view.Variable(namespace, name))
	if v == nil && err == nil {
		err = problem.New(problem.Conflict, "credentials", "the credentials of %s are missing: variable %s does not exist", owner, variable).
			WithRemedy("create it with berth var put -namespace %s %s", namespace, name)
	}
	return v.GetItems(), err
}

func (m *Manager) poolAccess(view *state.View, name string) (*berthv1.PoolAccess, error) {
	pool := volumerules.PoolNamed(view, name)
	if name == volumerules.LocalPool { // its settings concern only the servers
		return &berthv1.PoolAccess{Name: name}, nil
	}
	if pool.Spec.GetRbd().GetCeph() != "" {
		return m.cephAccess(view, name, pool.Spec)
	}
	items, err := m.credentials(view, pool.Spec.GetCredentials(), "storage pool "+name)
	return &berthv1.PoolAccess{Name: name, Spec: pool.Spec, Credentials: items}, err
}

// cephAccess describes a pool in the Ceph cluster that Berth runs as nodes know one of an existing cluster.
func (m *Manager) cephAccess(view *state.View, name string, spec *berthv1.StoragePool) (*berthv1.PoolAccess, error) {
	status := storagekind.CephStatus(view.Resource(storagekind.Ceph.Ref("", spec.GetRbd().GetCeph())))
	if status.GetCopies() == 0 {
		return nil, problem.New(problem.Conflict, "", "Ceph has no pool yet").WithRemedy("see berth storage status")
	}
	keys, err := m.credentials(view, "default/"+storagekind.CephKeys(status.GetFsid()), "Ceph")
	spec = proto.CloneOf(spec)
	spec.Rbd = &berthv1.RBDPool{
		Monitors: slices.Sorted(maps.Values(status.GetMonitors())), Pool: storagekind.CephPool, User: storagekind.CephUser, Client: spec.GetRbd().GetClient(),
	}
	access := &berthv1.PoolAccess{Name: name, Spec: spec, Credentials: map[string]string{"key": keys["client."+storagekind.CephUser]}}
	if status.GetFilesystem() != nil {
		access.Cephfs = storagekind.CephFS
	}
	return access, err
}

// allowsQcow2 reports whether a node may store a volume as qcow2. Every agent that may open it must know that format.
func allowsQcow2(view *state.View, v *berthv1.Volume) bool {
	if view.FeatureLevel() < qcow2Level || v.GetState().GetSizeMib() <= berthv1.StateVolumeMiB { // the usual state volumes gain nothing
		return false
	}
	// An agent may not have reported a new pool yet.
	return volumerules.PoolNamed(view, v.GetState().GetPool()).Spec.GetFilesystem() == nil || volumerules.OldAgent(view, "", qcow2Level) == nil
}

// access returns what a node needs to use a volume.
func (m *Manager) access(view *state.View, v *berthv1.Volume) (_ *berthv1.VolumeAccess, err error) {
	access := &berthv1.VolumeAccess{Volume: copyOf(volumerules.Public(v), nil)}
	access.Volume.Name = volumerules.Name(v)
	access.AllowQcow2 = allowsQcow2(view, v)
	if v.GetStatus() == berthv1.Volume_creating && v.GetSpec().GetImage() != "" && access.GetAllowQcow2() {
		if image := view.ResolveImage(v.GetNamespace(), v.GetSpec().GetImage()); image.GetNamespace() != "" && len(v.GetState().GetHandle()) == 0 {
			access.Volume.State.Handle = map[string]string{storagekind.BaseHandle: storagekind.FormatBase(image.GetDigest(), image.GetSize())}
		}
	}
	for _, s := range access.GetVolume().GetState().GetSnapshots() {
		s.Name = volumerules.StoredName(s) // agents know a snapshot only by its name in the pool
	}
	if access.Pool, err = m.poolAccess(view, v.GetState().GetPool()); err == nil {
		access.Key, err = m.cfg.Keyring.VolumeKey(view, v)
	}
	return access, err
}

// Target returns a backup target that a namespace may use, and its credentials.
func (m *Manager) Target(view *state.View, namespace, name string) (*berthv1.BackupTarget, map[string]string, error) {
	target := storagekind.BackupTarget.Spec(targetResource(view, name))
	switch allowed := target.GetNamespaces(); {
	case target == nil:
		return nil, nil, errNoTarget(name)
	case len(allowed) > 0 && !slices.Contains(allowed, namespace) && !view.Namespace(namespace).GetScratch():
		return nil, nil, problem.New(problem.Denied, "target", "namespace %q may not use backup target %q", namespace, name).
			WithRemedy("use another target, or ask an operator to add the namespace to this one")
	}
	items, err := m.credentials(view, target.GetCredentials(), "backup target "+name)
	return target, items, err
}
