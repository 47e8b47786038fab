package apply

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

type volumes struct{ *client.Client }

// VolumeObject converts a volume. It returns nil for a host volume, which an agent's configuration declares.
func VolumeObject(v *berthv1.Volume) *Object {
	if v.GetType() != berthv1.VolumeNamed {
		return nil
	}
	m := copyFields(&berthv1.VolumeManifest{Node: v.GetNodeName(), Owner: v.GetOwner(), Mode: v.GetMode()}, v.GetSpec())
	m.Clone, m.Image, m.Restore = "", "", "" // the source may be gone
	if v.GetState().GetDirectory() {
		m.Pool, m.Content = "", "" // a directory has no choice
	}
	return &Object{
		ID: ID{"volume", v.GetNamespace(), v.GetName()}, Spec: m, Stored: v,
		Status: v.GetStatus().String(), Reason: v.GetStatusReason(), Ready: v.GetStatus() == berthv1.Volume_ready,
	}
}

func (h volumes) get(ctx context.Context, id ID) (*Object, error) {
	// GetVolume would refuse a name that several nodes have as a host volume.
	all, err := collect(VolumeObject, func(token string) ([]*berthv1.Volume, string, error) {
		r, err := h.Volumes.ListVolumes(ctx, &berthv1.ListVolumesRequest{Namespace: id.Namespace, Prefix: id.Name, PageToken: token})
		return r.GetVolumes(), r.GetNextPageToken(), err
	})
	for _, o := range all {
		if o.ID == id && stored[*berthv1.Volume](o).GetStatus() != berthv1.Volume_conflict {
			return o, nil
		}
	}
	return nil, cmp.Or[error](err, problem.New(problem.NotFound, "name", "volume %q not found in namespace %q", id.Name, id.Namespace))
}

func (h volumes) list(ctx context.Context, namespace string) ([]*Object, error) {
	return collect(VolumeObject, func(token string) ([]*berthv1.Volume, string, error) {
		r, err := h.Volumes.ListVolumes(ctx, &berthv1.ListVolumesRequest{Namespace: namespace, PageToken: token})
		owned := func(v *berthv1.Volume) bool { return v.GetState().GetVm() != "" || v.GetState().GetInstance() != nil }
		return slices.DeleteFunc(r.GetVolumes(), owned), r.GetNextPageToken(), err
	})
}

func (h volumes) plan(ctx context.Context, c *Change, p *Plan) error {
	m, live := c.spec.(*berthv1.VolumeManifest), stored[*berthv1.Volume](c.Live)
	switch {
	case live == nil || live.GetSpec() != nil:
		return h.planInPool(ctx, c, p)
	case poolSpec(m) != nil: // the directory has yet to join a pool
		return errImmutable(c, "pool")
	case m.GetNode() != live.GetNodeName() && !strings.HasPrefix(live.GetNodeId(), m.GetNode()):
		return errImmutable(c, "node")
	}
	return nil
}

func (h volumes) write(ctx context.Context, c *Change) error { return h.writeInPool(ctx, c, false) }

func (h volumes) delete(ctx context.Context, o *Object) error {
	_, err := h.Volumes.DeleteVolume(ctx, &berthv1.DeleteVolumeRequest{Namespace: o.Namespace, Name: o.Name, Node: stored[*berthv1.Volume](o).GetNodeId()})
	return err
}
