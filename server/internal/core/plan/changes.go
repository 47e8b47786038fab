package plan

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/plan/internal/drain"
	"github.com/berthd/berth/server/internal/core/state"
)

func (l *Loop) configure(c *berthv1.SchedulerConfig) {
	l.fleet.SetStrategy(c.GetStrategy())
	l.paused = c.GetPaused()
}

// trackSpec updates the loop's record of a job from its spec.
func (l *Loop) trackSpec(j *job, spec *berthv1.Job) {
	l.quotas.countRunning(j, -1)
	j.priority, j.maxRunTime = spec.GetPriority(), spec.GetMaxRunTime().AsDuration()
	j.running, j.endless = spec.GetStatus() == berthv1.Job_running, endless(spec)
	l.quotas.countRunning(j, 1)
	l.trackUser(j, spec)
	l.trackCaps(j, spec)
	if !l.recovery.failures[j.key].covers(spec) {
		l.recovery.attribute(suspect{job: j}, func() {
			j.bounded, j.standby = slices.ContainsFunc(spec.GetGroups(), bounded), hasStandby(spec)
			j.refills = slices.ContainsFunc(spec.GetGroups(), func(g *berthv1.Group) bool { return g.GetMaxParallel() > 0 })
			j.placementGroups, j.sharesWith = scheduler.Companies(spec), timeShareJobs(spec)
			l.fleet.Join(spec)
			l.demand.record(j, spec)
		})
	}
	delete(l.system, j)
	if t := spec.GetType(); t == berthv1.Job_system || t == berthv1.Job_sysbatch {
		l.system[j] = struct{}{}
	}
}

// changeBatch is the number of changes read from the store at a time.
const changeBatch = 256

// applyChanges applies the store's changes since the last call.
func (l *Loop) applyChanges(now time.Time) {
	view := l.cfg.Store.View()
	seen := l.view.Revision()
	if seen == view.Revision() {
		return
	}
	l.fleet.SetFeatureLevel(view.FeatureLevel())
	regrant := map[string]bool{} // nodes whose hardware has changed
	var silenced []string
	for l.view = view; seen < view.Revision(); {
		changes := l.changes[:0]
		if !l.cfg.Store.EachChange(seen, changeBatch, func(c *state.Change) { changes = append(changes, *c) }) {
			l.log.Warn("plan loop fell behind the change log; reloading state", "seen", seen, "revision", view.Revision())
			l.offers.external.Reset()
			l.outages.reset(now) // the state may come from a snapshot, with old status times
			clear(l.recovery.failures)
			clear(l.recovery.failedNodes)
			l.load(view)
			return
		}
		if l.changes = changes; len(changes) == 0 {
			break
		}
		for i := range changes {
			if changes[i].Revision > view.Revision() {
				seen = view.Revision()
				break
			}
			if l.applyChange(&changes[i], now, regrant); silences(&changes[i]) {
				silenced = append(silenced, changes[i].Key())
			}
			seen = changes[i].Revision
		}
	}
	for id := range regrant {
		l.fleet.Regrant(id, l.allocsOn(id))
	}
	l.publishDemand()
	l.updateQuotas(now, l.allocsIn)
	l.updateUsers()
	l.updateCaps()
	l.planRestarts(silenced, now)
}

// silences reports whether a change makes a node unreachable.
func silences(c *state.Change) bool {
	if c.Table != state.TableNodes {
		return false
	}
	before, _ := c.Before().(*berthv1.Node)
	after, _ := c.Item().(*berthv1.Node)
	return !before.Silent() && after.Silent()
}

// allocsOn yields a node's allocations, including those in flight.
func (l *Loop) allocsOn(node string) iter.Seq[*berthv1.Alloc] {
	return func(yield func(*berthv1.Alloc) bool) {
		for a := range l.view.AllocsByNode(node) {
			if !yield(l.resizing[a.GetId()].resized(a)) {
				return
			}
		}
		for _, p := range l.pending {
			if p.node == node && !yield(p.alloc()) {
				return
			}
		}
		slices.Values(l.occupancy.earmarks[node])(yield)
	}
}

func (l *Loop) applyChange(c *state.Change, now time.Time, regrant map[string]bool) {
	l.offers.noteFreedCapacity(c)
	l.wakeVolumeJobs(c, now)
	switch c.Table {
	case state.TableNodes:
		before, _ := c.Before().(*berthv1.Node)
		after, _ := c.Item().(*berthv1.Node)
		if l.applyNodeChange(before, after, now) {
			regrant[c.Key()] = true
		}
	case state.TableAllocs:
		before, after := c.Allocs()
		l.applyAllocChange(before, after, now)
	case state.TableJobs:
		before, _ := c.Before().(*berthv1.Job)
		after, _ := c.Item().(*berthv1.Job)
		l.applyJobChange(before, after, now)
		l.wakeDependents(cmp.Or(after, before), now)
		l.applyNetworkChange(c, now)
	case state.TablePorts, state.TableResources:
		l.applyPoolChange(c, now)
		l.applyLimitsChange(c, now)
		l.applyNetworkChange(c, now)
	case state.TableServices:
		l.applyServiceChange(c, now)
	case state.TableEvaluations:
		if e, ok := c.Item().(*berthv1.Evaluation); ok && e != nil {
			l.trackEvaluation(e, now)
		}
	case state.TableDeployments:
		before, _ := c.Before().(*berthv1.Deployment)
		after, _ := c.Item().(*berthv1.Deployment)
		if j := l.jobs[jobKey{after.GetNamespace(), after.GetJob()}]; j != nil && deploymentChanged(before, after) {
			l.schedule(j, now, berthv1.Evaluation_job_changed)
		}
	case state.TableVolumes:
		v, _ := c.Before().(*berthv1.Volume)
		l.drains.Recheck(v.GetNodeId())
	case state.TableNamespaces:
		l.quotas.changed[c.Key()] = true
	case state.TableReservations:
		l.applyReservationChange(c, now)
	case state.TableConfig:
		l.configure(l.view.SchedulerConfig())
		l.quotas.changed[fsm.DefaultNamespace] = true // fair share may have been switched
		l.wakeWhere(now, "", func(j *job) bool {
			j.explained = time.Time{} // the old explanation may name a setting
			return true
		})
	}
}

func (l *Loop) upsertNode(n *berthv1.Node) (regrant bool) {
	l.outages.pacer.Track(l.nodes[n.GetId()], n)
	l.nodes[n.GetId()] = n
	l.drains.NodeChanged(n.GetId(), n)
	if at, failed := l.recovery.failedNodes[n.GetId()]; failed && n.GetModifyRevision() <= at {
		return false
	}
	var err error
	l.recovery.attribute(suspect{node: n}, func() { regrant, err = l.fleet.UpsertNode(n) })
	if err != nil {
		l.log.Warn("invalid node inventory; the node accepts no placements", "node", n.GetName(), "error", err)
	}
	return regrant
}

// applyNodeChange applies a node change. It reports whether the node's grants must be reloaded.
func (l *Loop) applyNodeChange(before, after *berthv1.Node, now time.Time) (regrant bool) {
	id := after.GetId()
	if after == nil {
		id = before.GetId()
		l.outages.pacer.Track(l.nodes[id], nil)
		delete(l.nodes, id)
		l.drains.NodeChanged(id, nil)
		for _, a := range slices.Clone(l.occupancy.earmarks[id]) {
			l.releaseEarmark(l.earmarkAt(a))
		}
		l.fleet.RemoveNode(id)
		l.occupancy.removeNode(id)
	} else {
		regrant = l.upsertNode(after)
	}
	if before != nil && after != nil && before.GetStatus() == after.GetStatus() && acceptsSamePlacements(before, after) {
		if !proto.Equal(before.GetBestEffort(), after.GetBestEffort()) { // too frequent to evaluate system jobs for
			l.epoch++
			l.markNodeFreed(id)
		}
		return regrant
	}
	if before == nil || after == nil || before.GetStatus() != after.GetStatus() || !proto.Equal(before.GetDrain(), after.GetDrain()) {
		l.evaluateJobsOn(id, now)
	}
	for j := range l.system {
		l.schedule(j, now.Add(systemDebounce), berthv1.Evaluation_node_changed)
	}
	l.epoch++
	if after == nil || before.GetStatus() != after.GetStatus() || before.GetEligibility() != after.GetEligibility() {
		// The grants of a removed or silent node stop counting, and a job that no longer fits stops holding quota.
		for _, namespace := range l.fleet.Quotas().Namespaces() {
			l.markQuotaFreed(namespace)
		}
		clear(l.quotas.permanent)
	}
	l.wakeClaimants(id, now)
	l.head.noteChange(now)
	if after != nil {
		l.markNodeFreed(id)
	}
	return regrant
}

// evaluateJobsOn schedules an evaluation of each job that has a live allocation on a node.
func (l *Loop) evaluateJobsOn(node string, now time.Time) {
	for a := range l.view.AllocsByNode(node) {
		if !a.Terminal() {
			l.schedule(l.job(a.GetNamespace(), a.GetJob()), now, berthv1.Evaluation_node_changed)
		}
	}
}

// systemDebounce batches node changes into one evaluation of each system job.
const systemDebounce = 20 * time.Millisecond

// acceptsSamePlacements reports whether two versions of a node accept the same placements, apart
// from best-effort work.
func acceptsSamePlacements(a, b *berthv1.Node) bool {
	x, y := proto.Clone(a).(*berthv1.Node), proto.Clone(b).(*berthv1.Node)
	for _, n := range []*berthv1.Node{x, y} {
		n.StatusTime, n.StatusReason, n.ModifyRevision, n.Version, n.BootId = nil, "", 0, "", ""
		n.RetainedDisks, n.BestEffort = nil, nil
	}
	return proto.Equal(x, y)
}

// applyAllocChange applies an allocation change, and schedules an evaluation of its job if the change
// requires one.
func (l *Loop) applyAllocChange(before, after *state.AllocRow, now time.Time) {
	row := after
	if !after.Exists() {
		row = before
	}
	j := l.job(row.Namespace(), row.Job())
	l.chargeAlloc(j, before, after)
	l.applyUserUsage(j, before, after)
	switch {
	case l.placedHere(before, after):
		if l.preemptible(j) {
			l.markNodeFreed(after.NodeID()) // the allocation could not be preempted while in flight
			if l.quotas.borrowers[j.key.namespace] {
				l.offerReclaim()
			}
		}
	case !invisibleToFleet(before, after):
		l.fleet.ChangeAlloc(l.resizedInView(before, after))
		l.wakePlacementGroups(j, now)
	}
	l.occupancy.recordAlloc(row, after.Exists() && after.HoldsGrant())
	l.drains.JobChanged(drain.Job(j.key.inQueue()))
	if before.Exists() && before.HoldsGrant() && !(after.Exists() && after.HoldsGrant() && before.Assignment() == after.Assignment()) {
		l.markNodeFreed(row.NodeID())
		l.wakeClaimants(row.NodeID(), now)
		l.markQuotaFreed(row.Namespace())
		l.head.noteChange(now)
	}
	l.wakeTimeShares(j, before, after, now)
	if j.endless {
		delete(l.quotas.permanent, j.key.namespace)
	}
	if before.Exists() && !before.Terminal() && !(after.Exists() && !after.Terminal()) {
		l.drains.Recheck(row.NodeID())
		l.wakeCorresponding(row.Namespace(), row.Job(), now)
	}
	switch {
	case !before.Exists():
		j.allocs++
		if j.maxRunTime > 0 { // the evaluation that placed the allocation could not see its deadline
			l.schedule(j, now.Add(j.maxRunTime), berthv1.Evaluation_timer)
		}
	case !after.Exists():
		j.allocs--
		if j.allocs <= 0 && !j.busy() && l.view.Job(j.key.namespace, j.key.name) == nil {
			delete(l.jobs, j.key)
		}
	default:
		if j.bounded && before.Status() != after.Status() && after.Status() == berthv1.Alloc_running {
			l.markEvictable(j) // its disruption budget has grown
		}
		if j.needsEvaluation(before, after) {
			l.schedule(j, l.debounceTime(j, now), berthv1.Evaluation_alloc_changed)
			if after.Terminal() && (j.refills || after.Evicted()) {
				l.await(j) // it may ask for another instance
			}
		}
	}
}

// placedHere reports whether the change creates an allocation that this loop placed. The fleet
// already includes such an allocation.
func (l *Loop) placedHere(before, after *state.AllocRow) bool {
	if before.Exists() {
		return false
	}
	id := after.ID()
	_, placed := l.pending[id]
	delete(l.pending, id)
	return placed
}

// invisibleToFleet reports whether a change leaves the grant and the instance count unchanged, so
// that the fleet can ignore it.
func invisibleToFleet(before, after *state.AllocRow) bool {
	return before.Exists() && after.Exists() && before.HoldsGrant() == after.HoldsGrant() && before.Assignment() == after.Assignment() &&
		(before.Wanted() && !before.Terminal()) == (after.Wanted() && !after.Terminal())
}

// needsEvaluation reports whether an allocation change requires an evaluation. The start of an
// allocation requires one only if other allocations are waiting for it.
func (j *job) needsEvaluation(before, after *state.AllocRow) bool {
	switch {
	case powerChanged(before, after), before.Desired() != after.Desired(), before.Standby() != after.Standby(), after.Standby() && before.Assignment() != after.Assignment():
		return true
	case before.Health() != after.Health(), before.JobVersion() != after.JobVersion(), before.Canary() != after.Canary():
		return j.rolling || before.Status() != after.Status()
	case before.Status() == after.Status():
		return j.rolling && !before.Plain() && before.Alloc().Updating() && !after.Alloc().Updating()
	case before.Status() == berthv1.Alloc_pending && after.Status() == berthv1.Alloc_running:
		return j.rolling
	}
	return true
}

func (l *Loop) applyJobChange(before, after *berthv1.Job, now time.Time) {
	if after == nil {
		if j := l.jobs[jobKey{before.GetNamespace(), before.GetName()}]; j != nil {
			l.offers.withdraw(j, "the job was deleted")
			l.leaveQueue(j)
			l.quotas.countRunning(j, -1)
			j.running = false
			delete(l.system, j)
			l.demand.record(j, nil)
			l.fleet.Leave(before)
			if j.allocs == 0 && !j.busy() {
				delete(l.jobs, j.key)
			}
		}
		return
	}
	j := l.job(after.GetNamespace(), after.GetName())
	l.trackSpec(j, after)
	l.drains.JobChanged(drain.Job(j.key.inQueue()))
	placed := j.registering != nil && proto.Equal(j.registering.GetSubmitTime(), after.GetSubmitTime())
	if j.registering = nil; placed { // placed by the entry that registered it
		return
	}
	if before.GetSpecRevision() != after.GetSpecRevision() && before != nil {
		l.occupancy.invalidateAll()
		l.head.noteChange(now)
		l.markEvictable(j)
	}
	scaled := before.GetSpecRevision() == after.GetSpecRevision() && !before.SameCounts(after)
	if scaled && !slices.Equal(timeShareJobs(before), j.sharesWith) {
		l.occupancy.invalidateAll() // the priority of its standby instances has changed
	}
	if scaled {
		l.markEvictable(j) // its disruption budget may have grown
	}
	if scaled || before.GetSpecRevision() != after.GetSpecRevision() || before.GetPurge() != after.GetPurge() {
		if j.work != nil {
			j.work.drop()
		}
		j.retry = true
		l.schedule(j, now, berthv1.Evaluation_job_changed)
	}
}

// trackEvaluation tracks a pending, blocked or failed evaluation.
func (l *Loop) trackEvaluation(e *berthv1.Evaluation, now time.Time) {
	j := l.jobs[jobKey{e.GetNamespace(), e.GetJob()}]
	if j == nil {
		return
	}
	switch e.GetStatus() {
	case berthv1.Evaluation_pending:
		j.evals = append(j.evals, e)
		l.schedule(j, now, e.GetTrigger())
	case berthv1.Evaluation_blocked, berthv1.Evaluation_failed: // the next result replaces either
		if j.blockedEval == nil || j.blockedEval.GetCreateRevision() <= e.GetCreateRevision() {
			j.blockedEval = e
		}
	case berthv1.Evaluation_complete, berthv1.Evaluation_superseded:
		if j.blockedEval.GetId() == e.GetId() {
			j.blockedEval = nil
		}
	}
}
