package plan

import (
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
)

// deploymentChanged reports whether a deployment changed in a way that requires an evaluation. A
// change of the instance counts alone does not require one.
func deploymentChanged(before, after *berthv1.Deployment) bool {
	if after == nil || before == nil {
		return false
	}
	for _, g := range after.GetGroups() {
		if g.GetPromoted() != before.GroupNamed(g.GetGroup()).GetPromoted() {
			return true
		}
	}
	return before.GetStatus() != after.GetStatus() || before.GetRevertedTo() != after.GetRevertedTo()
}

// autoRevert reverts a job's failed rollouts, and remembers the last refusal by admission.
type autoRevert struct {
	specRevision uint64 // of the failed version that cannot be reverted
	reason       string
}

// refusal returns why a version cannot be reverted, or "".
func (r *autoRevert) refusal(spec *berthv1.Job) string {
	if r.specRevision != spec.GetSpecRevision() {
		return ""
	}
	return r.reason
}

// entry returns the log entry that resubmits the older version to, or nil if admit has refused it or
// has not decided yet. admit may be nil. The FSM rejects the entry if the job has changed since failed.
func (r *autoRevert) entry(failed, to *berthv1.Job, admit func(*berthv1.Job) (*berthv1.Job, error), newID func() string, now time.Time) *berthv1.LogEntry {
	reverted := reconcile.Revert(failed, to)
	if admit != nil {
		var err error
		if reverted, err = admit(reverted); err != nil {
			*r = autoRevert{failed.GetSpecRevision(), problem.From(err).Reason}
		}
		if reverted == nil {
			return nil
		}
	}
	command := &berthv1.JobRegistered{Job: reverted, Check: true, CheckRevision: failed.GetSpecRevision(), Evaluation: &berthv1.Evaluation{
		Id: newID(), Namespace: failed.GetNamespace(), Job: failed.GetName(), JobVersion: reverted.GetVersion(), Trigger: berthv1.Evaluation_job_changed}}
	return fsm.NewEntry(now, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_JobRegistered{JobRegistered: command} })
}
