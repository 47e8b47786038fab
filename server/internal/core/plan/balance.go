package plan

import (
	"context"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/scheduler/topology"
	"github.com/berthd/berth/server/internal/core/plan/internal/queue"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
)

// maxWaiting is the number of differently shaped waiting jobs that a round considers.
const maxWaiting = 32

// Balance returns the next round of a rebalancing policy, and the number of its nodes whose load it
// needs but does not know. The load of the unsettled nodes counts as unknown. Balance works on a
// private fleet and changes nothing. It is safe for concurrent use while Run runs.
func (l *Loop) Balance(ctx context.Context, policy *berthv1.RebalancePolicy, journal scheduler.MoveJournal, unsettled map[string]bool) (plan *berthv1.RebalancePlan, unmeasured int, err error) {
	b := &scheduler.Balance{Policy: policy, Journal: journal, Closed: map[string]bool{}}
	var view *state.View
	var paused bool
	if err := l.inbox.call(ctx, &request{run: func(now time.Time) {
		view, paused, b.Now = l.view, l.paused, now
		l.addQueue(b)
	}}); err != nil {
		return nil, 0, err
	}
	if paused || len(b.Waiting) == 0 && slices.Equal(policy.GetGoals(), []string{berthv1.GoalWaiting}) {
		return &berthv1.RebalancePlan{}, 0, nil
	}
	fleet := fleetOf(view, b.Now)
	m := &policyMovers{
		movers:   movers{view: view, occupancy: newOccupancy(func() *state.View { return view }), groups: map[scheduler.GroupKey]*movableGroup{}},
		measured: l.cfg.Telemetry, policy: policy, binder: binder{view: view, fleet: fleet, now: b.Now, listening: l.outages.since()}, unhealthy: map[scheduler.GroupKey]bool{},
	}
	b.MoversOn = m.on
	b.Load = func(n *berthv1.Node) *scheduler.NodeLoad {
		if load := m.load(n); load != nil && !unsettled[n.GetId()] {
			return load
		}
		unmeasured++
		return nil
	}
	plan = b.Plan(fleet)
	return plan, unmeasured, nil
}

// addQueue adds the jobs that have waited for capacity long enough, and closes the nodes on which
// capacity is held.
func (l *Loop) addQueue(b *scheduler.Balance) {
	if l.head != nil {
		for node := range l.head.nodes {
			b.Closed[node] = true
		}
	}
	if !b.Policy.Has(berthv1.GoalWaiting) {
		return
	}
	seen := map[*queue.Class]int{}
	for _, queued := range l.blocked.Jobs(l.order(), "") {
		j := l.jobOf(queued)
		if len(j.claims) > 0 || b.Now.Sub(j.queueTime) < b.Policy.GetAfter().AsDuration() {
			continue
		}
		for _, w := range queued.Waiters {
			c, count := w.Class, w.Left
			if c.Group == nil || c.Replaces || c.OverQuota() || w.Nodes != nil || !l.feasible(c) {
				continue
			}
			if c.Group.Gang {
				count = 1
			}
			if i, ok := seen[c]; ok {
				b.Waiting[i].Count += count
			} else if len(b.Waiting) < maxWaiting {
				seen[c], b.Waiting = len(b.Waiting), append(b.Waiting, scheduler.WaitingAsks{Asks: w.Asks, Count: count})
			}
			if len(w.Asks) > 1 {
				break // the waiters of a gang of several groups share their asks
			}
		}
	}
}

// policyMovers decides which allocations a policy may move, and how.
type policyMovers struct {
	movers
	measured  *telemetry.Store // may be nil
	policy    *berthv1.RebalancePolicy
	binder    binder
	unhealthy map[scheduler.GroupKey]bool
}

// on omits system jobs and best-effort work, which run on an otherwise empty node too.
func (m *policyMovers) on(node string) (list []scheduler.Mover) {
	for row := range m.view.AllocRowsByNode(node) {
		job := m.view.Job(row.Namespace(), row.Job())
		if t := job.GetType(); !row.HoldsGrant() || t == berthv1.Job_system || t == berthv1.Job_sysbatch || job.GroupNamed(row.Group()).GetBestEffort() {
			continue
		}
		mover := m.classify(job, m.view.Alloc(row.ID().String()))
		mover.Used = m.used(row.ID())
		list = append(list, mover)
	}
	return list
}

func (m *policyMovers) classify(job *berthv1.Job, a *berthv1.Alloc) scheduler.Mover {
	mover, g := m.mover(a), job.GroupNamed(a.GetGroup())
	deployment := m.view.DeploymentOf(a.GetNamespace(), a.GetJob(), job.GetVersion())
	node := m.view.Node(a.GetNodeId())
	switch exclude := m.policy.GetExclude(); {
	case mover.Group == nil:
	case slices.Contains(exclude, a.GetNamespace()) || slices.Contains(exclude, a.GetNamespace()+"/"+a.GetJob()):
		mover.Stays = "the policy excludes a job on the node"
	case IsExternal(job):
		mover.Stays = "an external scheduler placed a job on the node"
	case g.GetWholeNode():
	case deployment != nil && deployment.Active() || a.Updating():
		mover.Stays = "a job on the node is being rolled out"
	case reconcile.MigrationObstacle(job, g, a, node) == nil && reconcile.DriverObstacle(job, a) == nil:
		mover.Stays, mover.Live = "", true
		mover.Group = mover.Group.Succeeding(scheduler.PredecessorOf(a, node, true))
		if usesPools(m.view, a.GetNamespace(), g) {
			mover.Group = m.binder.bind(mover.Group, &reconcile.Ask{Group: g, Index: a.GetIndex(), Previous: a, Incoming: true}, nil)
		}
	case mover.Stays != "":
	case reconcile.HasVM(g, node) || job.KeepsDisks(g.GetName()):
		mover.Stays = "a VM or a disk on the node cannot migrate live"
	case !m.policy.GetAllowRestart():
		mover.Stays = "an allocation on the node would restart, and allow_restart is not set"
	case job.GetOwner() != "" || a.GetStandby():
		mover.Stays = "a standby instance or a job that a resource owns runs on the node"
	case m.hasUnhealthy(mover.Group.Key):
		mover.Stays = "a job on the node has an unhealthy instance"
	}
	return mover
}

// hasUnhealthy reports whether a running instance of a group fails its checks.
func (m *policyMovers) hasUnhealthy(key scheduler.GroupKey) bool {
	found, cached := m.unhealthy[key]
	if cached {
		return found
	}
	for a := range m.view.AllocsByJob(key.Namespace, key.Job) {
		if a.GetGroup() == key.Group && a.Wanted() && a.GetStatus() == berthv1.Alloc_running && !a.GetStandby() {
			found = found || a.GetHealth() == berthv1.Alloc_unhealthy || !passing(m.view, a.GetId())
		}
	}
	m.unhealthy[key] = found
	return found
}

// used returns an allocation's latest sample, or its grant if it has none.
func (m *policyMovers) used(id state.AllocID) scheduler.Load {
	if store := m.measured; store != nil {
		if sample, ok := store.Alloc(id, m.binder.now); ok {
			return scheduler.Load{CPUMilli: float64(sample.CPUMilli), MemoryMiB: float64(sample.MemoryMiB)}
		}
	}
	use := scheduler.UseOf(m.view.Alloc(id.String()).GetAssignment())
	return scheduler.Load{CPUMilli: float64(use.CPUMilli), MemoryMiB: float64(use.MemoryMiB)}
}

// load returns a node's measured use without that of best-effort work, or nil if it is unknown.
func (m *policyMovers) load(n *berthv1.Node) *scheduler.NodeLoad {
	store := m.measured
	if store == nil {
		return nil
	}
	mean, latest, known := store.NodeUse(n.GetId(), m.binder.now, m.policy.GetAfter().AsDuration())
	var capacity, yields scheduler.Load
	for _, cell := range n.GetHardware().GetCells() {
		capacity.MemoryMiB += float64(cell.GetMemoryMib())
		for _, core := range cell.GetCores() {
			if threads, err := topology.ParseCPUSet(core); err == nil {
				capacity.CPUMilli += 1000 * float64(threads.Count())
			}
		}
	}
	if !known || capacity.CPUMilli == 0 || capacity.MemoryMiB == 0 {
		return nil
	}
	for row := range m.view.AllocRowsByNode(n.GetId()) {
		if row.HoldsGrant() && m.view.Job(row.Namespace(), row.Job()).GroupNamed(row.Group()).GetBestEffort() {
			used := m.used(row.ID())
			yields.CPUMilli, yields.MemoryMiB = yields.CPUMilli+used.CPUMilli, yields.MemoryMiB+used.MemoryMiB
		}
	}
	net := func(cpu, memory float64) scheduler.Load {
		return scheduler.Load{CPUMilli: max(0, cpu-yields.CPUMilli), MemoryMiB: max(0, memory-yields.MemoryMiB)}
	}
	return &scheduler.NodeLoad{
		Low:      net(min(mean.CPUMilli, latest.CPUMilli), min(mean.MemoryMiB, latest.MemoryMiB)),
		High:     net(max(mean.CPUMilli, latest.CPUMilli), max(mean.MemoryMiB, latest.MemoryMiB)),
		Capacity: capacity,
	}
}
