package jobhealth

import (
	"cmp"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan"
)

// tally aggregates the instances of a job.
type tally struct {
	Input
	ready, desired          uint32
	stopped                 uint32 // stopped VMs, which are not desired
	standby, desiredStandby uint32 // warm and desired standby instances
	exhausted               uint32 // instances that failed and are not retried
	completed               uint32 // instances that exited successfully and are not replaced
	missing                 uint32 // instances that should have an allocation now, and have none
	outdated                bool   // an instance runs an older version
	readsVolumes            bool
	worst                   finding
	expires                 time.Time
}

// instance identifies an instance within its group.
type instance struct {
	index uint32
	node  string // only for jobs that run on every node
}

// groupTally holds the instances of a group.
type groupTally struct {
	*berthv1.GroupSummary
	instances map[instance]finding
}

func (t *tally) perNode() bool {
	return t.Job.GetType() == berthv1.Job_system || t.Job.GetType() == berthv1.Job_sysbatch
}

func (t *tally) toCompletion() bool {
	return t.Job.GetType() == berthv1.Job_batch || t.Job.GetType() == berthv1.Job_sysbatch
}

func tallyOf(in Input) *tally {
	t := &tally{Input: in, readsVolumes: ReadsVolumes(in.Job)}
	groups := make(map[string]groupTally, len(in.Groups))
	for _, g := range in.Groups {
		groups[g.GetGroup()] = groupTally{g, map[instance]finding{}}
	}
	superseded := plan.Superseded(in.View, in.Job)
	for row := range in.View.AllocRowsByJob(in.Job.GetNamespace(), in.Job.GetName()) {
		g, ok := groups[row.Group()]
		if !ok || !row.Wanted() && !t.toCompletion() && row.Status() != berthv1.Alloc_failed || !t.perNode() && row.Index() >= g.GetWanted()+g.GetWantedStandby() {
			continue
		}
		if a := row.Alloc(); t.represents(g, a) && !superseded(a) {
			t.add(g, a)
		}
	}
	for _, g := range in.Groups {
		t.count(groups[g.GetGroup()])
	}
	return t
}

// represents reports whether an allocation describes the current state of its instance.
func (t *tally) represents(g groupTally, a *berthv1.Alloc) bool {
	switch {
	case !a.Wanted() && !a.TimedOut() && !brokeGang(a), a.GetIncoming() && !a.Ran(), a.MovedTo() != "":
		return false
	case !a.Terminal():
		return a.GetStatus() != berthv1.Alloc_unknown || a.GetNextAlloc() == ""
	case a.GetNextAlloc() != "":
		return false
	case a.GetStatus() == berthv1.Alloc_complete && t.toCompletion():
		return true
	case t.perNode() && t.View.Node(a.GetNodeId()).GetStatus() != berthv1.Node_ready:
		return false
	}
	// The failure of an older version is obsolete if the instance is about to be replaced.
	return a.GetJobVersion() == t.Job.GetVersion() || g.GetQueued() == 0 && !a.GetCanary() && t.Result.GetJobVersion() == t.Job.GetVersion()
}

// add examines an allocation. Canaries and standby instances do not count as instances, but their
// faults are reported.
func (t *tally) add(g groupTally, a *berthv1.Alloc) {
	f := t.examine(a)
	if a.GetCanary() {
		if f.level >= faulty && (!a.Terminal() || t.Deployment.Active()) {
			t.consider(f)
		}
		return
	}
	if a.GetStandby() || a.Terminal() && !t.perNode() && a.GetIndex() >= g.GetWanted() {
		if f.ready && !a.Terminal() {
			g.Standby++
		}
		if f.level >= faulty {
			f.level = min(f.level, faulty) // the job still serves
			t.consider(f)
		}
		return
	}
	key := instance{index: a.GetIndex()}
	if t.perNode() {
		key.node = a.GetNodeId()
	}
	if other, ok := g.instances[key]; !ok || f.replaces(other) {
		g.instances[key] = f
	}
}

// replaces reports whether f describes an instance better than another allocation's finding.
func (f finding) replaces(other finding) bool {
	if f.alloc.Terminal() != other.alloc.Terminal() {
		return other.alloc.Terminal()
	}
	if !f.alloc.Terminal() && f.level != other.level {
		return f.level < other.level
	}
	return cmp.Or(cmp.Compare(f.alloc.GetCreateRevision(), other.alloc.GetCreateRevision()), cmp.Compare(f.alloc.GetId(), other.alloc.GetId())) > 0
}

// count adds a group's instances to the totals.
func (t *tally) count(g groupTally) {
	var active, stopped, starting uint32
	for _, f := range g.instances {
		if a := f.alloc; a.Dormant() && a.GetStatus() == berthv1.Alloc_running && (f.level < faulty || isAtRest(a)) {
			if a.PoweredOff() {
				stopped++
			} else {
				starting++ // it waits for resources, like an instance that is not placed
			}
			if f.restore {
				t.consider(f)
			}
			continue
		}
		if f.ready {
			g.Ready++
		}
		if f.ready && f.alloc.Terminal() {
			t.completed++
		}
		if f.level == exhausted {
			t.exhausted++
		}
		if !f.alloc.Terminal() {
			active++
			t.outdated = t.outdated || f.alloc.GetJobVersion() < t.Job.GetVersion()
		}
		t.consider(f)
	}
	found := uint32(len(g.instances))
	desired := max(g.GetWanted(), found) // a system job's count omits the instances that have exited
	missing := desired - found + starting
	if g.GetWantedStandby() > 0 { // a woken instance may stand in for another
		desired, g.Ready = g.GetWanted(), min(g.GetReady(), g.GetWanted())
	}
	desired, t.stopped = desired-min(desired, stopped), t.stopped+stopped
	t.standby, t.desiredStandby = t.standby+g.GetStandby(), t.desiredStandby+g.GetWantedStandby()
	if limit := t.Job.GroupNamed(g.GetGroup()).GetMaxParallel(); limit > 0 {
		missing = min(missing, limit-min(limit, active))
	}
	t.ready, t.desired, t.missing = t.ready+g.GetReady(), t.desired+desired, t.missing+missing
}

// isAtRest reports whether a dormant allocation's tasks are shutting down or off, and not failing to
// prepare the disks.
func isAtRest(a *berthv1.Alloc) bool {
	return !a.Stopped() || slices.ContainsFunc(a.GetTasks(), func(t *berthv1.TaskState) bool { return t.GetCondition() == berthv1.ConditionStopped })
}

// consider keeps the worst finding. Ties are broken by name, so that the reason is stable.
func (t *tally) consider(f finding) {
	a, b := f.alloc, t.worst.alloc
	order := cmp.Or(cmp.Compare(t.worst.level, f.level), cmp.Compare(a.GetGroup(), b.GetGroup()),
		cmp.Compare(a.GetIndex(), b.GetIndex()), cmp.Compare(a.GetId(), b.GetId()))
	if order < 0 {
		t.worst = f
	}
}
