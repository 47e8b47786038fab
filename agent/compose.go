package agent

import (
	"context"

	"google.golang.org/grpc"

	"github.com/berthd/berth/agent/internal/core/access"
	"github.com/berthd/berth/agent/internal/core/runner"
	"github.com/berthd/berth/agent/internal/core/session"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

// compose creates the components that depend on the node description.
func (a *Agent) compose(reports *session.Reports) error {
	m := runner.New(runner.Config{
		Store: a.store, Reporter: reports, Log: a.log, Rebooted: a.rebooted, MaxDead: a.cfg.MaxDeadAllocs, Disk: a.cfg.Disk,
		Layout: runner.Layout{Data: a.cfg.DataDir, Secrets: a.secretsDir(), Storage: a.cfg.Storage},
		Driver: func(name string) drivers.Driver { return a.drivers[name] },
		Node:   a.node.Load, Catalog: a.catalog, Hooks: a.hooks(), Egress: a.cfg.Egress, Peers: a.blobFetcher,
		Volumes: poolServers{a}, Drainer: a.drainer,
		Shim: a.cfg.Shim, PoolShares: a.sharedDirectories,
		Slurm: func() (grpc.ClientConnInterface, error) {
			a.mu.Lock()
			client := a.client
			a.mu.Unlock()
			if client == nil {
				return nil, problem.New(problem.Unavailable, "", "the agent is starting")
			}
			return client.Slurm()
		},
		TakeOver: func(ctx context.Context, alloc string) (runner.Talk, error) {
			a.mu.Lock()
			client := a.client
			a.mu.Unlock()
			return client.TakeOver(ctx, alloc)
		},
	})
	if err := m.Restore(); err != nil {
		return err
	}
	a.readNetwork(m)
	revision := uint64(0)
	if content, err := a.store.Load(); err == nil {
		revision = content.Revision
	}
	copies, err := a.copies(m)
	if err != nil {
		return err
	}
	streams := access.New(m, copies, a.log).WithDevices(a.devices).WithPools(a.pools).WithNetworks(a.network).WithDrains(a.withdraw)
	streams.WithPrefetcher(m).WithHostActions(a.hostActions()).WithDiagnostics(a.cfg.DataDir, a.cfg.RecentLog).WithCeph(a.ceph.Serve)
	if a.conductor != nil {
		streams.WithConductor(a.conductor)
	}
	if a.conditions != nil {
		streams.WithConditions(a.conditions.Clear)
	}
	client := session.New(session.Config{
		Servers: a.cfg.Servers, TLS: a.cfg.TLS, Certificate: a.cfg.Certificate, Dialer: a.cfg.Dialer, Log: a.log,
		Node: a.node.Load, Assignments: m, Memory: a.store, Reports: reports, Revision: revision,
		Discovery: a.catalog, Resources: a.resources, Streams: streams, Usage: a.telemetry,
		Contact: a.noteContact, Removed: m.NodeRemoved, Clock: a.checkClock, Routed: m.SetRouted, NamespaceOf: m.NamespaceOf,
	})
	a.mu.Lock()
	defer a.mu.Unlock()
	a.runner, a.client = m, client
	a.governor = a.newGovernor()
	return nil
}
