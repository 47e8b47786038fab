package volumes

import (
	"cmp"
	"context"
	"slices"

	"github.com/google/uuid"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// Adopt creates the record of a volume whose data, with this ID, is already in the pool of spec. node is
// the node of a local pool, or nil to search for it. The record is never in the status "creating", from
// which a failure would destroy the data.
func (m *Manager) Adopt(ctx context.Context, namespace, name, id string, spec *berthv1.VolumeSpec, node *berthv1.Node, dryRun bool) (*berthv1.Volume, error) {
	spec, err := canonical(spec)
	if err != nil {
		return nil, err
	}
	if parsed, _ := uuid.Parse(id); parsed.String() != id {
		return nil, problem.New(problem.Invalid, "adopt", "invalid volume ID %.80q", id).WithRemedy("use a whole ID from berth volume pools")
	}
	if spec.GetSizeMib() > 0 || spec.GetThick() || spec.GetEncrypted() || spec.GetClone()+spec.GetImage()+spec.GetRestore()+spec.GetOwner()+spec.GetMode() != "" {
		return nil, problem.New(problem.Invalid, "adopt", "an adopted volume keeps its size and content").
			WithRemedy("omit size, thick, encrypted, clone, image, restore, owner and mode")
	}
	view := m.cfg.Store.View()
	spec.Pool = cmp.Or(spec.GetPool(), volumerules.LocalPool)
	if err := cmp.Or(volumerules.CheckUnknown(view, id), m.checkTarget(view, namespace, spec)); err != nil {
		return nil, err
	}
	if node == nil && volumerules.PoolNamed(view, spec.GetPool()).Local() {
		if node, err = m.nodeWithData(ctx, spec.GetPool(), id); err != nil {
			return nil, err
		}
	}
	if node, err = chooseNode(view, namespace, spec.GetPool(), node); err != nil {
		return nil, err
	}
	v := volumerules.New(namespace, name, id, spec, node)
	found, err := m.order(ctx, view, v, "", &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_inspect})
	if problem.Is(err, problem.NotFound) {
		return nil, errNoData(spec.GetPool(), id)
	} else if err != nil {
		return nil, problem.From(err)
	}
	v.Status, v.Spec.SizeMib, v.State.SizeMib, v.State.Blank = berthv1.Volume_ready, found.GetSizeMib(), found.GetSizeMib(), false
	if err := volumerules.CheckChange(m.cfg.Store.View(), nil, v); err != nil || dryRun {
		return v, err
	}
	if err := m.commit(ctx, &berthv1.PoolVolumeChanged{Volume: v}); err != nil {
		return nil, err
	}
	return volumerules.Stored(m.cfg.Store.View(), v), nil
}

// nodeWithData returns the only node whose local pool holds unknown data with this ID.
func (m *Manager) nodeWithData(ctx context.Context, pool, id string) (node *berthv1.Node, _ error) {
	m.Pools(ctx, pool)
	view := m.cfg.Store.View()
	for _, e := range m.survey(view, pool) {
		if !slices.Contains(e.GetUnknownIds(), id) {
			continue
		}
		if node != nil {
			return nil, problem.New(problem.Invalid, "node", "nodes %s and %s both hold a copy of %s", node.GetName(), e.GetNodeName(), id).WithRemedy("select one with -node")
		}
		node = view.Node(e.place.NodeID)
	}
	if node == nil {
		return nil, errNoData(pool, id)
	}
	return node, nil
}

func errNoData(pool, id string) error {
	return problem.New(problem.NotFound, "adopt", "found no data with the ID %s in pool %s", id, pool).WithRemedy("see berth volume pools, and check -pool and -node")
}
