// Package jobhealth derives whether a job works from its allocations, their service instances and
// its latest evaluation. The API and the metrics report the result, which is never stored.
package jobhealth

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// maxReason limits a reason, in bytes.
	maxReason = 300
	// maxRuns limits the runs of a parent job that are searched for a result.
	maxRuns = 100
)

// Input is everything that Derive reads.
type Input struct {
	View *state.View
	Job  *berthv1.Job
	// Groups holds the counts of the job's groups. Derive sets their Ready and Standby fields.
	Groups []*berthv1.GroupSummary
	// Evaluation is the latest one that was not superseded, and Result the latest that is complete
	// or blocked. Deployment is the latest deployment. Each may be nil.
	Evaluation, Result *berthv1.Evaluation
	Deployment         *berthv1.Deployment
	Now                time.Time
}

// Derive returns a job's health. If expires is not zero, the health changes at that time even if
// the state does not.
func Derive(in Input) (health *berthv1.JobHealth, expires time.Time) {
	switch job := in.Job; {
	case job.GetStopped():
		return &berthv1.JobHealth{State: berthv1.JobHealthStopped}, time.Time{}
	case job.IsParent():
		return ofParent(in.View, job), time.Time{}
	}
	t := tallyOf(in)
	health = &berthv1.JobHealth{Ready: t.ready, Desired: t.desired, Standby: t.standby, DesiredStandby: t.desiredStandby, Stopped: t.stopped}
	t.decide(health)
	if len(health.GetReason()) > maxReason {
		health.Reason = strings.ToValidUTF8(health.GetReason()[:maxReason], "") + "..."
	}
	return health, t.expires
}

// ReadsVolumes reports whether the health of a job, which may be nil, depends on the records of volumes.
func ReadsVolumes(job *berthv1.Job) bool {
	return slices.ContainsFunc(job.GetGroups(), func(g *berthv1.Group) bool {
		return len(g.GetVolumes()) > 0 && slices.ContainsFunc(g.GetTasks(), (*berthv1.Task).CanStop)
	})
}

// ofParent returns the health of a periodic or parameterized job, which follows its last result.
func ofParent(view *state.View, job *berthv1.Job) *berthv1.JobHealth {
	searched := 0
	for run := range view.Children(job.GetNamespace(), job.GetName()) {
		if run.GetCreateRevision() < job.GetCreateRevision() { // of an earlier job with that name
			break
		}
		if run.Failed() {
			return &berthv1.JobHealth{State: berthv1.JobDegraded, Reason: fmt.Sprintf("run %s failed: %s", run.GetName(), run.GetStatusReason())}
		}
		if searched++; searched == maxRuns || run.GetStatus() == berthv1.Job_dead && !run.GetStopped() {
			break
		}
	}
	return &berthv1.JobHealth{State: berthv1.JobHealthy, Reason: job.GetStatusReason()}
}

// decide sets the state and the reason. Faults take precedence over instances that wait or start.
func (t *tally) decide(h *berthv1.JobHealth) {
	job, worst := t.Job, t.worst
	switch {
	case job.Failed():
		h.State, h.Reason = berthv1.JobFailed, job.GetStatusReason()
		if worst.level >= faulty {
			t.blame(h, berthv1.JobFailed)
		}
	case job.GetStatus() == berthv1.Job_dead:
		h.State, h.Ready = berthv1.JobComplete, h.GetDesired()
		for _, g := range t.Groups { // the allocations may have been garbage-collected
			g.Ready = max(g.GetReady(), g.GetWanted())
		}
	case worst.level == looping:
		t.blame(h, berthv1.JobCrashLooping)
	case t.exhausted > 0 && t.exhausted == t.desired:
		t.blame(h, berthv1.JobFailed)
	case t.Evaluation.GetStatus() == berthv1.Evaluation_failed:
		h.State, h.Reason = berthv1.JobDegraded, "scheduling failed: "+t.Evaluation.GetStatusReason()
	case worst.level >= faulty:
		t.blame(h, berthv1.JobDegraded)
	case t.outdated && t.Deployment.GetStatus() == berthv1.Deployment_failed && t.Deployment.GetJobVersion() == job.GetVersion():
		h.State, h.Reason = berthv1.JobDegraded, fmt.Sprintf("the deployment of v%d failed: %s", job.GetVersion(), t.Deployment.GetStatusReason())
	default:
		t.decideWithoutFaults(h)
	}
}

func (t *tally) decideWithoutFaults(h *berthv1.JobHealth) {
	unplaced, mention := t.unplaced()
	evaluated := t.Evaluation.GetStatus() != berthv1.Evaluation_pending
	switch {
	case unplaced != "" && t.ready+t.standby > 0 && t.ready+t.standby < t.desired+t.desiredStandby && !t.toCompletion():
		h.State, h.Reason, h.ReasonMention = berthv1.JobDegraded, unplaced, mention
	case unplaced != "":
		h.State, h.Reason, h.ReasonMention = berthv1.JobWaiting, unplaced, mention
	case t.worst.level == restoring:
		t.blame(h, berthv1.JobRestoring)
	case t.worst.level == starting:
		t.blame(h, berthv1.JobStarting)
	case t.missing > 0 && t.ready == 0 && t.Job.GetStatusReason() != "" && evaluated:
		h.State, h.Reason = berthv1.JobWaiting, t.Job.GetStatusReason()
	case t.missing > 0, t.perNode() && t.desired == 0 && !evaluated:
		h.State, h.Reason = berthv1.JobStarting, cmp.Or(t.awaitedGroup(), "instances are being scheduled")
	case t.perNode() && t.desired == 0:
		h.State, h.Reason = berthv1.JobWaiting, "no node is eligible"
	case t.stopped > 0 && t.desired == 0:
		h.State, h.Reason = berthv1.JobHealthy, "every VM is stopped"
	case t.completed > 0 && t.completed == t.desired && !t.toCompletion() && evaluated:
		h.State = berthv1.JobComplete
	default:
		h.State = berthv1.JobHealthy
	}
}

// blame sets the state, with the worst instance as the reason.
func (t *tally) blame(h *berthv1.JobHealth, state string) {
	a := t.worst.alloc
	name := fmt.Sprintf("%s[%d]", a.GetGroup(), a.GetIndex())
	switch {
	case t.perNode():
		name = a.GetGroup() + " on " + a.GetNodeName()
	case a.GetCanary():
		name += " canary"
	case a.GetStandby():
		name += " on standby"
	}
	h.State, h.Reason, h.AllocId, h.Task = state, name+": "+t.worst.reason, cmp.Or(t.worst.evidence, a.GetId()), t.worst.task
}

// awaitedGroup describes the first wait_for block that delays a group, or returns "".
func (t *tally) awaitedGroup() string {
	for _, g := range t.Result.GetGroups() {
		if g.GetWanted() == 0 && g.GetExplanation() != nil {
			return g.GetExplanation().GetNeeds()
		}
	}
	return ""
}

// unplaced describes the first group whose instances cannot be placed, or returns "".
func (t *tally) unplaced() (_ string, mention *berthv1.Mention) {
	for _, g := range t.Result.GetGroups() {
		x := g.GetExplanation()
		if x == nil || g.GetPlaced() >= g.GetWanted() {
			continue
		}
		text := fmt.Sprintf("cannot place %d of %s", g.GetWanted()-g.GetPlaced(), g.GetGroup())
		if t.Job.OwnedByVM() {
			text = "no host can take the VM"
		}
		switch failed := x.GetFailed(); {
		case len(failed) > 0 && failed[0].GetCheck() == "predecessor":
			continue // an ordinary step of an update
		case len(failed) > 0:
			// A constraint or pool excludes nodes on purpose. The cause is on the remaining nodes.
			if check := failed[0].GetCheck(); len(failed) > 1 && (check == "constraint" || check == "pool") {
				text += ": " + failed[0].GetDetail() + "; on other nodes"
				failed = failed[1:]
			} else if len(failed) == 2 && check == "volume" && strings.Contains(failed[0].GetDetail(), " is on node ") {
				text += ": " + failed[0].GetDetail() + "; on that node"
				failed = failed[1:]
			}
			if m := failed[0].GetDetailMention(); m != nil {
				mention = &berthv1.Mention{Namespaces: m.GetNamespaces(), Anonymous: text + ": " + m.GetAnonymous()}
			}
			text += ": " + cmp.Or(failed[0].GetDetail(), failed[0].GetCheck())
		case x.GetNodes() == 0 && len(t.Job.GroupNamed(g.GetGroup()).GetGroupDependencies()) > 0:
			text += ": " + x.GetNeeds()
		case x.GetNeeds() == "" && len(x.GetRemedies()) > 0: // refused before any node was evaluated
			text += ": " + x.GetRemedies()[0]
		case x.GetNodes() == 0:
			text += ": there are no nodes"
		}
		return text, mention
	}
	return "", nil
}
