package apply

import (
	"cmp"
	"context"
	"regexp"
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
		owned := func(v *berthv1.Volume) bool { return v.GetState().GetVm() != "" }
		return slices.DeleteFunc(r.GetVolumes(), owned), r.GetNextPageToken(), err
	})
}

var (
	validOwner = regexp.MustCompile(`^(\d{1,9}:\d{1,9})?$`)
	validMode  = regexp.MustCompile(`^0?[0-7]{0,4}$`)
)

func (h volumes) plan(ctx context.Context, c *Change, p *Plan) error {
	m, live := c.spec.(*berthv1.VolumeManifest), stored[*berthv1.Volume](c.Live)
	switch {
	case live.GetSpec() != nil || poolSpec(m) != nil:
		return h.planInPool(ctx, c, p)
	case !validOwner.MatchString(m.GetOwner()): // otherwise only the agent would check these two
		return problem.New(problem.Invalid, "owner", "invalid owner %q", m.GetOwner()).WithRemedy("use numeric IDs, such as 999:999")
	case !validMode.MatchString(m.GetMode()):
		return problem.New(problem.Invalid, "mode", "invalid mode %q", m.GetMode()).WithRemedy(`use octal permissions, such as "0750"`)
	case live == nil:
		c.compare()
		_, err := h.Volumes.CreateVolume(ctx, &berthv1.CreateVolumeRequest{Namespace: p.checkIn(c.Namespace), Name: c.Name, Node: m.GetNode(), DryRun: true})
		if m.GetNode() == "" && problem.Is(err, problem.Invalid) && problem.From(err).Field == "node" {
			return problem.From(err).WithRemedy("set node in this block; berth node status lists the nodes")
		}
		return err
	case m.GetNode() != live.GetNodeName() && !strings.HasPrefix(live.GetNodeId(), m.GetNode()):
		return errImmutable(c, "node")
	case live.GetStatus() == berthv1.Volume_creating: // resume an interrupted creation
		m.Node = live.GetNodeId()
		c.Diff = []*berthv1.FieldDiff{{Kind: berthv1.FieldDiff_edited, Path: "status", Old: "creating", New: "ready"}}
	}
	return nil
}

func (h volumes) write(ctx context.Context, c *Change) error {
	m := c.spec.(*berthv1.VolumeManifest)
	if poolSpec(m) != nil {
		return h.writeInPool(ctx, c, false)
	}
	_, err := h.Volumes.CreateVolume(ctx, &berthv1.CreateVolumeRequest{Namespace: c.Namespace, Name: c.Name, Node: m.GetNode(), Owner: m.GetOwner(), Mode: m.GetMode()})
	return err
}

func (h volumes) delete(ctx context.Context, o *Object) error {
	_, err := h.Volumes.DeleteVolume(ctx, &berthv1.DeleteVolumeRequest{Namespace: o.Namespace, Name: o.Name, Node: stored[*berthv1.Volume](o).GetNodeId()})
	return err
}
