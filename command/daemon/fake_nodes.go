package daemon

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/berthd/berth/command/config"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// MaxFakeNodes limits the simulated nodes of a development cluster. Each is a complete agent.
const MaxFakeNodes = 64

const (
	fakeNodesPerRack = 4
	// The agent's default range of dynamic ports.
	defaultMinPort, defaultMaxPort = 20000, 32000
)

// fakeNodes is a component that consists of one agent per simulated node.
type fakeNodes []*daemon

// newFakeNodes creates the agents of a development cluster with several simulated nodes.
func (d *daemon) newFakeNodes() error {
	var nodes fakeNodes
	for i := range d.opts.FakeNodes {
		cfg, err := fakeNodeConfig(d.cfg, i, d.opts.FakeNodes)
		if err != nil {
			return err
		}
		if err := os.MkdirAll(cfg.DataDir, 0o755); err != nil {
			return problem.New(problem.Invalid, cfg.DataDir, "cannot create the data directory: %w", err)
		}
		node := &daemon{opts: d.opts, cfg: cfg, log: d.log.With("node", cfg.Name), level: d.level, grpcAddress: d.grpcAddress}
		d.cleanups = append(d.cleanups, node.close)
		if err := node.newAgent(); err != nil {
			return err
		}
		nodes, d.plugins = append(nodes, node), append(d.plugins, node.plugins...)
	}
	d.agent, d.stopWorkloads, d.reconfigure = nodes, nodes.stopWorkloads, nodes.reconfigure
	return nil
}

// fakeNodeConfig returns the configuration of simulated node i of n. The nodes share the host's
// network, so each gets a loopback address and a part of the dynamic ports, and only the first
// runs the listeners and providers that cannot exist twice.
func fakeNodeConfig(shared *config.Config, i, n int) (*config.Config, error) {
	cfg := *shared
	cfg.Name = fmt.Sprintf("%s-%d", shared.Name, i+1)
	cfg.DataDir = filepath.Join(shared.DataDir, fmt.Sprint("n", i+1))
	cfg.Agent.Address = cmp.Or(shared.Agent.Address, fmt.Sprint("127.0.0.", i+1))
	cfg.Agent.ImagePeers.Address = cmp.Or(shared.Agent.ImagePeers.Address, cfg.Agent.Address)
	cfg.Agent.Meta = withRack(shared.Agent.Meta, i)
	low, high := cmp.Or(shared.Agent.MinPort, defaultMinPort), cmp.Or(shared.Agent.MaxPort, defaultMaxPort)
	ports := (high - low + 1) / n
	if ports < 1 {
		return nil, problem.New(problem.Invalid, "-fake-nodes", "the dynamic ports %d to %d are too few for %d nodes", low, high, n).
			WithRemedy("raise agent.max_port")
	}
	cfg.Agent.MinPort, cfg.Agent.MaxPort = low+i*ports, low+(i+1)*ports-1
	if i > 0 {
		cfg.Agent.DNS.Disabled, cfg.Agent.Metrics.Address = true, ""
		if slices.Contains(shared.Agent.Drivers, metalDriver) {
			return nil, problem.New(problem.Invalid, "-fake-nodes", "simulated nodes cannot run the driver %q", metalDriver)
		}
	}
	return &cfg, nil
}

// withRack returns the metadata of simulated node i, which has a rack unless meta sets one.
func withRack(meta map[string]string, i int) map[string]string {
	all := map[string]string{"rack": fmt.Sprint("r", i/fakeNodesPerRack+1)}
	maps.Copy(all, meta)
	return all
}

// Run runs all agents until ctx is cancelled or one of them fails.
func (nodes fakeNodes) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, n := range nodes {
		group.Go(func() error { return n.agent.Run(ctx) })
	}
	return group.Wait()
}

func (nodes fakeNodes) stopWorkloads(ctx context.Context) error {
	var group errgroup.Group
	for _, n := range nodes {
		group.Go(func() error { return n.stopWorkloads(ctx) })
	}
	return group.Wait()
}

func (nodes fakeNodes) reconfigure(meta map[string]string, taints []*berthv1.Taint) {
	for i, n := range nodes {
		n.reconfigure(withRack(meta, i), taints)
	}
}
