package runner

import (
	"context"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Prefetch downloads the images of an order's tasks, which need not have an allocation on the node.
func (m *Manager) Prefetch(ctx context.Context, order *berthv1.PrefetchOrder, progress func(string)) error {
	if m.diskPressure.Load() {
		return problem.New(problem.Exhausted, "", "the node is under disk pressure").WithRemedy("free space in the agent's data directory")
	}
	namespace := order.GetNamespace()
	for _, g := range order.GetJob().GetGroups() {
		for _, task := range g.GetTasks() {
			puller, ok := m.cfg.Driver(task.GetDriver()).(drivers.ImagePuller)
			if !ok {
				return problem.New(problem.Unsupported, "", "the node's %s driver cannot prefetch images", task.GetDriver())
			}
			err := puller.PullImages(ctx, &drivers.Task{
				Namespace: namespace, NamespaceID: order.GetJob().GetNamespaceId(), Job: order.GetJob().GetName(), Group: g.GetName(), Name: task.GetName(), Config: task.GetConfig(),
				Variables: variables{m.cfg.Catalog, namespace}, Peers: m.peersOf(namespace, task), ByTenant: order.GetJob().GetByTenant(),
			}, progress)
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (m *Manager) peersOf(namespace string, task *berthv1.Task) drivers.BlobFetcher {
	if m.cfg.Peers == nil {
		return nil
	}
	return m.cfg.Peers(namespace, task)
}
