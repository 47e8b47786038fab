package clustercheck

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/lib/panics"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/usage"
)

// hostWorkers is the number of hosts that are tested at a time.
const hostWorkers = 64

// run is one execution of a check.
type run struct {
	*Controller
	owner  string
	report *report
	// id distinguishes the run's jobs and volumes from those that an earlier one has left on a silent node.
	id    string
	names atomic.Uint32
	// hosts are the selected nodes that can be tested, and peers the others that can be their partners. Both are
	// sorted by rack and name.
	hosts, peers []*berthv1.Node
	// inUse has the drivers that are healthy on some host of a pool.
	inUse map[poolDriver]bool
}

type poolDriver struct{ pool, driver string }

func newRun(c *Controller, r *berthv1.Resource) *run {
	return &run{Controller: c, inUse: map[poolDriver]bool{}, owner: r.AsOwner(), report: newReport(time.Now()), id: strings.ToLower(rand.Text()[:6])}
}

// name returns an unused name for a job or a volume.
func (t *run) name(purpose string) string {
	return fmt.Sprintf("berth-%s-%s-%d", purpose, t.id, t.names.Add(1))
}

func (t *run) run(ctx context.Context, spec *berthv1.ClusterCheck) {
	err := t.selectHosts(spec)
	if err == nil {
		t.report.setStep("creating the scratch project")
		err = t.prepare(ctx)
	}
	if err != nil {
		t.report.abort(err)
		return
	}
	t.report.setStep("testing each host")
	each(ctx, t, hostWorkers, t.hosts, func(n *berthv1.Node) {
		// One test at a time needs little of the host's free capacity.
		t.record(ctx, rowVM, n, t.testVM(ctx, n))
		t.record(ctx, rowContainer, n, t.testContainer(ctx, n))
		t.record(ctx, rowGPU, n, t.testGPUs(ctx, n))
		t.record(ctx, rowVF, n, t.testVF(ctx, n))
		for _, pool := range poolsOf(n) {
			t.record(ctx, poolRow(pool), n, t.testPool(ctx, n, pool))
		}
		t.record(ctx, rowHost, n, t.testHost(n))
	})
	t.report.setStep("testing the network between the hosts")
	t.testNetwork(ctx)
	t.report.setStep("testing live migration")
	t.testMigration(ctx)
	t.report.setStep("testing backups")
	t.testBackups(ctx, spec.GetHostsOnly())
}

// each calls f concurrently for the items, until ctx is cancelled.
func each[T any](ctx context.Context, t *run, workers int, items []T, f func(T)) {
	var g errgroup.Group
	g.SetLimit(workers)
	for _, item := range items {
		g.Go(func() error {
			if ctx.Err() != nil {
				return nil
			}
			return panics.Catch(t.Log, panics.Controller, func() { f(item) })
		})
	}
	if err := g.Wait(); err != nil {
		t.report.abort(err)
	}
}

// record adds a result to the report, unless it is nil because the test does not apply to the node. A failure on a node
// that has gone silent proves nothing.
func (t *run) record(ctx context.Context, row rowID, n *berthv1.Node, r *result) {
	if r == nil || ctx.Err() != nil {
		return
	}
	if why := interrupted(t.Store.View(), n); why != nil && r.outcome != berthv1.CheckResult_ok {
		r = why
	}
	t.report.add(row, n.GetName(), r)
}

func (t *run) selectHosts(spec *berthv1.ClusterCheck) error {
	view := t.Store.View()
	byName, spare := hostsByName(view), withSpareCapacity(view)
	for _, name := range spec.GetNodes() {
		if n := byName[name]; n == nil || !selects(spec, n) {
			return fmt.Errorf("node %q does not exist, is a bare-metal machine or is in another pool", name)
		}
	}
	selected := 0
	for _, n := range slices.SortedFunc(maps.Values(byName), byRack) {
		for _, d := range n.GetDrivers() {
			if d.GetHealthy() {
				t.inUse[poolDriver{poolOf(n), d.GetName()}] = true
			}
		}
		switch why := untestable(n); {
		case !selects(spec, n):
			if why == nil && n.GetEligibility() == berthv1.Node_eligible && faultOf(n) == nil && spare[n.GetId()] {
				t.peers = append(t.peers, n)
			}
			continue
		case why != nil:
			t.report.add(rowHost, n.GetName(), why)
		default:
			t.hosts = append(t.hosts, n)
		}
		selected++
	}
	if t.report.setHosts(selected); selected == 0 {
		return errors.New("no host is selected; list them with berth node list")
	}
	return nil
}

// withSpareCapacity returns the IDs of the nodes on which the check's VM is likely to fit.
func withSpareCapacity(view *state.View) map[string]bool {
	spare := map[string]bool{}
	for _, n := range new(usage.Cache).Report(view).Nodes {
		capacity, used := n.GetCapacity(), n.GetAllocated()
		spare[n.GetId()] = capacity.GetCpuMilli() >= used.GetCpuMilli()+vmCPUMilli && capacity.GetMemoryMib() >= used.GetMemoryMib()+2*vmMemoryMiB
	}
	return spare
}

func byRack(a, b *berthv1.Node) int {
	return cmp.Or(cmp.Compare(a.Rack(), b.Rack()), cmp.Compare(a.GetName(), b.GetName()))
}

// hostsByName returns the nodes that have an agent. Of namesakes it returns the newest, which is the reinstalled host.
func hostsByName(view *state.View) map[string]*berthv1.Node {
	byName := map[string]*berthv1.Node{}
	for n := range view.Nodes("") {
		if !n.IsMachine() && n.GetCreateRevision() >= byName[n.GetName()].GetCreateRevision() {
			byName[n.GetName()] = n
		}
	}
	return byName
}

func poolOf(n *berthv1.Node) string { return cmp.Or(n.GetPool(), "default") }

func selects(spec *berthv1.ClusterCheck, n *berthv1.Node) bool {
	pool, names := cmp.Or(spec.GetPool(), scheduler.AllPools), spec.GetNodes()
	return (pool == scheduler.AllPools || pool == poolOf(n)) && (len(names) == 0 || slices.Contains(names, n.GetName()))
}

// untestable returns why no job of the check can run on a node, which may be nil. Otherwise it returns nil.
func untestable(n *berthv1.Node) *result {
	switch {
	case n == nil:
		return unknown("the node was removed")
	case n.GetStatus() != berthv1.Node_ready:
		return unknown("the node is %s", n.GetStatus()).then("start the host and its agent")
	case n.AgentFeatureLevel() < fleetkind.ClusterCheck.Since:
		return unknown("its agent, version %s, cannot run the tests", n.GetVersion()).then("upgrade the agent")
	case n.GetDrain() != nil && n.GetDrain().GetDoneTime() == nil:
		return unknown("the node is being drained").then("wait until the drain is complete")
	}
	return nil
}

// interrupted returns what has kept a node from its tests since it was selected, or nil.
func interrupted(view *state.View, selected *berthv1.Node) *result {
	n := view.Node(selected.GetId())
	if why := untestable(n); why != nil || n.GetBootId() == selected.GetBootId() {
		return why
	}
	return unknown("the host has rebooted during the check").then("if that was not intended, see berth node crashes")
}

// testHost follows a host's other tests. A host that has skipped them all has not shown that it works.
func (t *run) testHost(n *berthv1.Node) *result {
	if fault := faultOf(t.Store.View().Node(n.GetId())); fault != nil {
		return fault
	}
	if t.report.skippedAll(n.GetName()) {
		return unknown("the host has skipped every test").then("drain it, or wait until it has free capacity")
	}
	return passed("ok")
}

// faultOf returns a fault that the agent has already found, or nil.
func faultOf(n *berthv1.Node) *result {
	for _, c := range n.GetConditions() {
		if c.GetStopsPlacement() {
			return failed("the node has the fault %s: %s", c.GetType(), c.GetMessage()).then("see berth node status %s", n.GetName())
		}
	}
	return nil
}
