package fsm

import (
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rows"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// applyReports applies agents' status reports. A terminal allocation stays terminal, even after
// a late or duplicate report.
func (a *applier) applyReports(cmd *berthv1.AllocsReported) error {
	for _, u := range cmd.GetUpdates() {
		a.applyReport(u)
	}
	if len(cmd.GetRows()) == 0 {
		return nil
	}
	if err := rows.ReadReports(cmd.GetRows(), reportApplier{a}); err != nil {
		return problem.New(problem.Invalid, "rows", "%w", err)
	}
	return nil
}

// applyReport applies one status report. An unknown status is ignored.
func (a *applier) applyReport(u *berthv1.AllocStatusUpdate) {
	row := a.AllocRow(u.GetAllocId())
	if !row.Exists() || (row.Ended() && !ended(u.GetStatus())) || berthv1.Alloc_Status_name[int32(u.GetStatus())] == "" {
		return
	}
	before := row.Alloc()
	after := a.updateAlloc(before, func(n *berthv1.Alloc) {
		n.Status, n.StatusReason, n.StatusTime = u.GetStatus(), u.GetStatusReason(), u.GetStatusTime()
		n.Tasks = u.GetTasks()
		applyHealth(n, u)
		a.applyGuestShutdown(n)
	})
	if after.GetIncoming() && after.Ran() && !before.Ran() { // the migration has just completed
		a.setSuccessor(after.GetPreviousAlloc(), after.GetId)
	}
	if u.GetHasServices() {
		a.setServices(u.GetAllocId(), u.GetServices())
	}
	if ended(u.GetStatus()) && !row.Ended() {
		a.grants.release(&row)
	}
}

func ended(s berthv1.Alloc_Status) bool {
	return s == berthv1.Alloc_complete || s == berthv1.Alloc_failed
}

// updateAlloc stores a modified copy of an allocation.
func (a *applier) updateAlloc(stored *berthv1.Alloc, set func(*berthv1.Alloc)) *berthv1.Alloc {
	n := stored.ShallowCopy()
	set(n)
	n.ModifyRevision, n.ModifyTime = a.Revision(), a.timestamp
	a.PutAlloc(n)
	return n
}

func (a *applier) applyPlan(p *berthv1.Plan) error {
	if err := a.checkRows(p.GetRows()); err != nil {
		return err
	}
	defer a.deductVolumes()
	if p.GetAtomic() {
		if err := a.applyGang(p); err != nil {
			return err
		}
	} else {
		for _, c := range p.GetChanges() {
			a.changeAlloc(c)
		}
		a.placeEach(p.GetPlacements())
		if err := a.placeRows(p.GetRows()); err != nil {
			return err
		}
	}
	for _, eval := range p.GetEvaluations() {
		a.putEvaluation(eval)
	}
	for _, c := range p.GetJobs() {
		a.setJobStatus(c)
	}
	for _, d := range p.GetDeployments() {
		a.applyDeploymentUpdate(d)
	}
	return nil
}

// checkRows validates rows before any part of their plan is written.
func (a *applier) checkRows(data []byte) error {
	if len(data) == 0 {
		return nil
	}
	if err := a.placer.reader.Check(data); err != nil {
		return problem.New(problem.Invalid, "plan.rows", "%w", err)
	}
	return nil
}

// placeEach places the allocations independently.
func (a *applier) placeEach(allocs []*berthv1.Alloc) {
	for _, alloc := range allocs {
		if err := a.reserve(alloc); err != nil {
			a.refuse(alloc, err)
			continue
		}
		a.place(alloc)
	}
}

// placeAtomically places all of the allocations or none.
func (a *applier) placeAtomically(allocs []*berthv1.Alloc) {
	var reserved []*berthv1.Alloc
	seen, addresses, claims := map[string]bool{}, gangAddresses{}, map[string]int{}
	for _, alloc := range allocs {
		err := addresses.add(alloc)
		if err == nil {
			err = a.countSharedClaims(alloc, claims)
		}
		if err == nil {
			err = a.reserve(alloc)
		}
		switch {
		case err != nil:
			a.refuse(alloc, err)
		case seen[alloc.GetId()]:
			a.grants.undoHold(alloc)
			a.refuse(alloc, problem.New(problem.Exists, "alloc "+alloc.GetId(), "duplicate allocation in the plan"))
		default:
			seen[alloc.GetId()] = true
			reserved = append(reserved, alloc)
		}
	}
	if len(a.refused) == 0 {
		for _, alloc := range reserved {
			a.place(alloc)
		}
		return
	}
	for _, alloc := range reserved {
		a.grants.undoHold(alloc)
		a.refuse(alloc, problem.New(problem.Conflict, "", "another instance of its gang was refused"))
	}
}

func (a *applier) refuse(alloc *berthv1.Alloc, err error) {
	a.refused = append(a.refused, Refusal{AllocID: alloc.GetId(), Reason: err})
}

// reserve checks that an allocation can be placed. On success, it takes the allocation's grant and
// sets its node name.
func (a *applier) reserve(alloc *berthv1.Alloc) error {
	id, ok := rows.ParseID(alloc.GetId())
	if !ok {
		return problem.New(problem.Invalid, "alloc", "invalid allocation ID %q", alloc.GetId())
	}
	if existing := a.AllocRowOf(id); existing.Exists() {
		return errAllocExists(alloc.GetId())
	}
	job, err := a.placeableJob(alloc.GetNamespace(), alloc.GetJob(), alloc.GetJobVersion())
	if err != nil {
		return err
	}
	node, err := a.placeableNode(alloc.GetNodeId(), job.Maintenance())
	if err != nil {
		return err
	}
	if err := a.checkReservation(job, node.GetId(), node.GetName()); err != nil {
		return err
	}
	if err := a.checkVolumes(node.GetId(), alloc.GetAssignment().GetVolumes()); err != nil {
		return err
	}
	if err := a.checkAttachments(job.GroupNamed(alloc.GetGroup()), alloc, alloc.GetAssignment().GetAttachments()); err != nil {
		return err
	}
	if _, err := a.bindVolumes(alloc, nil); err != nil {
		return err
	}
	alloc.NodeName = node.GetName()
	return a.grants.hold(alloc)
}

func errAllocExists(id string) error {
	return problem.New(problem.Exists, "alloc "+id, "allocation already exists")
}

// placeableJob returns a job version, or an error if it accepts no placements.
func (a *applier) placeableJob(namespace, name string, version uint64) (*berthv1.Job, error) {
	job := a.Job(namespace, name)
	if job == nil || job.GetStopped() {
		return nil, problem.New(problem.Conflict, "job "+name, "the job is deleted or stopped")
	}
	if version == job.GetVersion() {
		return job, nil
	}
	if job = a.JobVersion(namespace, name, version); job == nil {
		return nil, problem.New(problem.Conflict, "job "+name, "version %d is no longer retained", version)
	}
	return job, nil
}

// placeableNode returns a node, or an error if it accepts no placements. maintenance is the job's.
func (a *applier) placeableNode(id, maintenance string) (*berthv1.Node, error) {
	node := a.Node(id)
	if node == nil {
		return nil, problem.New(problem.Conflict, "node "+id, "node not found")
	}
	if node.GetStatus() != berthv1.Node_ready || node.GetEligibility() != berthv1.Node_eligible && !node.MaintainedBy(maintenance) {
		return nil, problem.New(problem.Conflict, "node "+node.GetName(), "the node is %s and %s", node.GetStatus(), node.GetEligibility())
	}
	return node, nil
}

// place stores an allocation that passed reserve. The allocation belongs to the log entry, so it
// is not copied.
func (a *applier) place(n *berthv1.Alloc) {
	volumes, _ := a.bindVolumes(n, nil) // reserve has checked them
	a.recordClaims(volumes)
	n.CreateRevision, n.ModifyRevision, n.AssignRevision = a.Revision(), a.Revision(), a.Revision()
	n.CreateTime = a.timestamp
	n.ModifyTime = a.timestamp
	n.Desired, n.Status, n.StatusTime, n.Tasks = berthv1.Alloc_run, berthv1.Alloc_pending, nil, nil
	n.Health, n.HealthTime, n.Moved, n.StopCause = berthv1.Alloc_undecided, nil, false, berthv1.Alloc_no_cause
	a.PutAlloc(n)
	if !n.GetIncoming() {
		a.setSuccessor(n.GetPreviousAlloc(), n.GetId)
	}
}

// setSuccessor records an allocation's successor. It does nothing for an empty ID.
func (a *applier) setSuccessor(previous string, id func() string) {
	if previous == "" {
		return
	}
	if stored := a.Alloc(previous); stored != nil {
		a.updateAlloc(stored, func(p *berthv1.Alloc) { p.NextAlloc = id() })
	}
}

// changeAlloc changes an allocation's desired state. A deleted allocation is skipped. If a new
// grant is unavailable, the whole change is refused.
func (a *applier) changeAlloc(c *berthv1.AllocChange) {
	row := a.AllocRow(c.GetAllocId())
	if !row.Exists() {
		if c.GetAssignment() != nil {
			a.refused = append(a.refused, Refusal{AllocID: c.GetAllocId(), Reason: problem.New(problem.NotFound, "alloc "+c.GetAllocId(), "allocation not found")})
		}
		return
	}
	stored := row.Alloc()
	if c.GetAssignment() != nil {
		if err := a.resize(stored, c); err != nil {
			a.refuse(stored, err)
			return
		}
	}
	after := a.updateAlloc(stored, func(n *berthv1.Alloc) {
		if c.GetAssignment() != nil {
			n.Assignment = c.GetAssignment()
		}
		// A stopped allocation is never restarted.
		if c.Desired != nil && stored.GetDesired() == berthv1.Alloc_run {
			n.Desired, n.DesiredReason, n.AssignRevision = c.GetDesired(), c.GetDesiredReason(), a.Revision()
			n.PreemptedBy, n.Moved, n.NotMigratedReason = c.GetPreemptedBy(), c.GetMoved(), c.GetNotMigratedReason()
		}
		if c.Status != nil && !stored.Ended() {
			n.Status, n.StatusReason, n.StatusTime = c.GetStatus(), c.GetStatusReason(), a.timestamp
		}
		if v := c.GetJobVersion(); v != 0 && a.JobVersion(n.GetNamespace(), n.GetJob(), v) != nil {
			a.setJobVersion(n, v)
		}
		if c.GetPromote() && n.GetCanary() {
			n.Canary, n.AssignRevision = false, a.Revision()
		}
		if c.Standby != nil && n.Wanted() && (c.GetStandby() || n.GetAssignment().GetStandby() == nil) {
			n.Standby, n.AssignRevision = c.GetStandby(), a.Revision()
		}
		a.setPower(n, c.GetPower())
		if c.GetReinstate() && n.Wanted() {
			n.NextAlloc = ""
		}
		if c.GetNextAlloc() != "" {
			n.NextAlloc = c.GetNextAlloc()
		}
		n.StopCause = max(n.GetStopCause(), c.GetStopCause())
		if c.GetRescheduleAfter() != nil {
			n.RescheduleAfter = c.GetRescheduleAfter()
		}
	})
	if after.Ended() && !stored.Ended() {
		a.grants.release(&row)
	}
}

// collect deletes terminal objects. It keeps those that are still needed, even if the entry
// lists them.
func (a *applier) collect(cmd *berthv1.Collected) {
	for _, id := range cmd.GetAllocIds() {
		if alloc := a.AllocRow(id); alloc.Exists() && alloc.Collectable(func() bool { return a.Node(alloc.NodeID()) != nil }) &&
			!a.movesVolume(alloc.Namespace(), alloc.Assignment()) &&
			!volumerules.MigratesInstance(a.VolumesWithPrefix(alloc.Namespace(), volumerules.InstanceName(alloc.Job(), alloc.Group(), alloc.Index())), id) {
			a.DeleteAlloc(id)
		}
	}
	for _, id := range cmd.GetEvaluationIds() {
		a.DeleteEvaluation(id)
	}
	for _, ref := range cmd.GetJobs() {
		a.collectJob(ref)
	}
	for _, id := range cmd.GetNodeIds() {
		if node := a.Node(id); node.GetStatus() == berthv1.Node_down {
			_ = a.removeNodes([]string{id}, false) // fails, and keeps the node, while allocations are on it
		}
	}
}

func (a *applier) collectJob(ref *berthv1.JobRef) {
	for alloc := range a.AllocRowsByJob(ref.GetNamespace(), ref.GetJob()) {
		if ref.GetVersion() == 0 || alloc.JobVersion() == ref.GetVersion() {
			return // an allocation still refers to the job or version
		}
	}
	job := a.Job(ref.GetNamespace(), ref.GetJob())
	switch {
	case job == nil, submittedSince(job, ref.GetSpecRevision()):
	case ref.GetVersion() == 0:
		if job.GetStopped() || job.GetStatus() == berthv1.Job_dead {
			a.DeleteJob(ref.GetNamespace(), ref.GetJob())
		}
	case a.canDeleteVersion(job, ref.GetVersion()):
		a.DeleteJobVersion(ref.GetNamespace(), ref.GetJob(), ref.GetVersion())
	}
}
