package volumes

import (
	"cmp"
	"context"
	"slices"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// This file has the operations with which package replication changes volumes and their pools.

// Mirror has a node perform a step on volumes of one pool. vm is the VM to pause, or nil.
func (m *Manager) Mirror(ctx context.Context, all []*berthv1.Volume, step *berthv1.MirrorOrder, vm *berthv1.VMOperation) ([]*berthv1.MirrorImage, error) {
	if len(all) == 0 {
		return nil, nil
	}
	view := m.cfg.Store.View()
	order := &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_replicate, Replication: step, Vm: vm}
	for _, v := range all {
		access, err := m.access(view, v)
		if err != nil {
			return nil, err
		}
		order.Volumes = append(order.Volumes, access)
	}
	order.Access = &berthv1.VolumeAccess{Pool: order.GetVolumes()[0].GetPool()}
	node, err := nodeFor(view, all[0])
	if step.GetStep() != berthv1.MirrorOrder_take { // the writer's node may be down
		node, err = MirrorNode(view, all[0].GetState().GetPool(), all[0].GetState().GetId())
	}
	if err != nil {
		return nil, err
	}
	result, err := m.send(ctx, node, order)
	images := result.GetReplication().GetImages()
	if err == nil && step.GetStep() == berthv1.MirrorOrder_inspect && len(images) != len(all) {
		err = problem.New(problem.Internal, "", "the agent reported %d images for %d volumes", len(images), len(all))
	}
	return images, err
}

// MirrorNode returns a node that can perform the steps of replication in a pool. The choice depends on seed.
func MirrorNode(view *state.View, pool, seed string) (string, error) {
	return nodeIn(view, volumerules.Place{Pool: pool}, seed, anyNode)
}

// ConfigureMirror performs the step prepare or pair. In the Ceph cluster that Berth runs, it does so as the
// administrator, on a host that has that key anyway.
func (m *Manager) ConfigureMirror(ctx context.Context, pool string, step *berthv1.MirrorOrder) (*berthv1.MirrorSite, error) {
	view := m.cfg.Store.View()
	access, err := m.poolAccess(view, pool)
	if err != nil {
		return nil, err
	}
	node, err := MirrorNode(view, pool, pool)
	if name := volumerules.PoolNamed(view, pool).Spec.GetRbd().GetCeph(); name != "" {
		step.CreateUser = true
		node, err = m.asAdministrator(view, storagekind.CephStatus(view.Resource(storagekind.Ceph.Ref("", name))), access)
	}
	if err != nil {
		return nil, err
	}
	result, err := m.send(ctx, node, &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_replicate, Access: &berthv1.VolumeAccess{Pool: access}, Replication: step})
	return result.GetReplication().GetSite(), err
}

// asAdministrator gives access the administrator's key, and returns a node that runs Ceph.
func (m *Manager) asAdministrator(view *state.View, ceph *berthv1.CephStatus, access *berthv1.PoolAccess) (string, error) {
	at := slices.IndexFunc(ceph.GetHosts(), func(h *berthv1.CephHostStatus) bool {
		return view.Node(h.GetNodeId()).GetStatus() == berthv1.Node_ready
	})
	if at < 0 {
		return "", problem.New(problem.Unavailable, "", "no host of Ceph is ready")
	}
	keys, err := m.credentials(view, "default/"+storagekind.CephKeys(ceph.GetFsid()), "Ceph")
	access.Spec.Rbd.User, access.Credentials = "admin", map[string]string{"key": keys["client.admin"]}
	return ceph.GetHosts()[at].GetNodeId(), err
}

// RunMirror has a node run rbd-mirror until ctx is cancelled. It always returns an error.
func (m *Manager) RunMirror(ctx context.Context, pool, nodeID string, peer *berthv1.MirrorSite, onStart func()) error {
	access, err := m.poolAccess(m.cfg.Store.View(), pool)
	if err == nil {
		_, err = m.sendAndFollow(ctx, nodeID, &berthv1.VolumeOrder{
			Action: berthv1.VolumeOrder_replicate, Access: &berthv1.VolumeAccess{Pool: access}, Replication: &berthv1.MirrorOrder{Step: berthv1.MirrorOrder_run, Peer: peer},
		}, func(*berthv1.StreamFrame) { onStart() })
	}
	return cmp.Or(err, error(problem.New(problem.Unavailable, "", "rbd-mirror has stopped")))
}

// Credentials returns the items of a variable, given as "NAMESPACE/NAME". owner is for errors.
func (m *Manager) Credentials(variable, owner string) (map[string]string, error) {
	return m.credentials(m.cfg.Store.View(), variable, owner)
}

// Edit calls edit with a copy of a volume's current record, and commits the copy if it differs.
func (m *Manager) Edit(ctx context.Context, v *berthv1.Volume, edit func(*state.View, *berthv1.Volume) error) error {
	_, err := m.update(ctx, v, edit)
	return err
}

// Record stores a new record for data that another site provides. key is nil unless the volume is encrypted.
func (m *Manager) Record(ctx context.Context, v *berthv1.Volume, key []byte) (err error) {
	if key != nil {
		if v.State.SealedKey, err = m.cfg.Keyring.SealVolumeKey(ctx, v, key); err != nil {
			return err
		}
	}
	return m.commit(ctx, &berthv1.PoolVolumeChanged{Volume: v})
}

// Forget removes a volume's record and its key, and leaves its data.
func (m *Manager) Forget(ctx context.Context, v *berthv1.Volume) error { return m.forget(ctx, v) }

// Canonical validates a spec, and returns a copy with defaults applied.
func Canonical(spec *berthv1.VolumeSpec) (*berthv1.VolumeSpec, error) { return canonical(spec) }

// CheckUnused returns an error if a volume is claimed, open or being cloned. With force, silent nodes do not count.
func CheckUnused(view *state.View, v *berthv1.Volume, force bool) error {
	return checkUnused(view, v, force)
}
