package clustercheck

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// migrationGroup returns what hosts have in common if VMs are expected to migrate between them.
func migrationGroup(n *berthv1.Node) string {
	return fmt.Sprintf("%q", []string{poolOf(n), n.GetArch(), n.VMHost().Accel(), n.VMHost().GetCpu().GetVendor(), filesOf(n)})
}

func (t *run) testMigration(ctx context.Context) {
	groups := map[string][]*berthv1.Node{}
	for _, n := range t.hosts {
		if t.report.passed(rowVM, n.GetName()) {
			groups[migrationGroup(n)] = append(groups[migrationGroup(n)], n)
		} else if driverOf(n, "qemu").GetHealthy() && len(t.hosts)+len(t.peers) > 1 {
			t.record(ctx, rowMigration, n, skipped("the host has not passed the test of a VM"))
		}
	}
	for _, key := range slices.Sorted(maps.Keys(groups)) {
		hosts := t.withPartners(groups[key], func(n *berthv1.Node) bool {
			return n.VMHost() != nil && !n.VMHost().LacksKVM() && migrationGroup(n) == key
		})
		s := t.between(ctx, hosts, func(a, b int) *result { return t.migrateBetween(ctx, hosts[a], hosts[b]) })
		for i, n := range groups[key] {
			t.record(ctx, rowMigration, n, s.verdict(i))
		}
	}
}

// migrateBetween starts a VM on either host, and migrates it to the other and back.
func (t *run) migrateBetween(ctx context.Context, a, b *berthv1.Node) *result {
	other := map[string]*berthv1.Node{a.GetId(): b, b.GetId(): a}
	route := "between " + a.GetName() + " and " + b.GetName()
	err := t.with(ctx, "migration", vmGroup(a), func(alloc *berthv1.Alloc) error {
		err := t.awaitGuest(ctx, alloc, "the guest has not booted")
		for i := 0; i < 2 && err == nil; i++ {
			to := other[alloc.GetNodeId()]
			route = "from " + alloc.GetNodeName() + " to " + to.GetName()
			alloc, err = t.migrate(ctx, alloc, to)
		}
		return err
	}, a, b)
	if err == nil {
		return passed("ok")
	}
	r := resultOf(err, "see the agents' logs; if a connection has failed, open the ports agent.qemu.migration_min_port to migration_max_port between the hosts")
	r.cause = route + ": " + r.cause
	return r
}

// migrate returns the allocation in which the guest runs afterwards.
func (t *run) migrate(ctx context.Context, a *berthv1.Alloc, to *berthv1.Node) (*berthv1.Alloc, error) {
	if err := t.Core.Migrate(ctx, t.Store.View().Alloc(a.GetId()), to.GetId()); problem.Is(err, problem.Exhausted) {
		return nil, skipped("no free capacity: %s", problem.From(err).Reason)
	} else if err != nil {
		return nil, err
	}
	next, err := t.awaitRunning(ctx, &berthv1.Job{Name: a.GetJob()}, a.GetId())
	if err != nil {
		return nil, err
	}
	return next, t.awaitGuest(ctx, next, "the migrated guest has not resumed")
}
