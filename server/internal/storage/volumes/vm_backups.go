package volumes

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/state"
)

// TargetNode returns the ready node that is most likely to reach a backup target.
func TargetNode(view *state.View, target string) (*berthv1.Node, error) {
	if nodes := targetNodes(view, target, ""); len(nodes) > 0 {
		return nodes[0], nil
	}
	return nil, errNoNode
}

// AwaitCreated waits for the creation of a volume that an earlier call has begun.
func (m *Manager) AwaitCreated(ctx context.Context, v *berthv1.Volume) error {
	created, err := m.await(ctx, v, stepCreate, func(v *berthv1.Volume) bool { return v.GetStatus() != berthv1.Volume_creating })
	if err == nil && created.GetStatus() != berthv1.Volume_ready {
		return problem.New(problem.Conflict, "name", "volume %q is not ready", v.GetName()).WithRemedy("see %s %s", problem.Command("berth volume status"), v.GetName())
	}
	return err
}
