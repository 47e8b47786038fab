package plan

import (
	"context"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/fsm"
	"github.com/berthd/berth/server/plan/internal/reconcile"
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

// revertPollInterval is how often a pending admission of a revert is polled.
const revertPollInterval = 500 * time.Millisecond

// refusedRevert records why the failed version with a spec revision cannot be reverted.
type refusedRevert struct {
	specRevision uint64
	reason       string
}

// revert resubmits an older version of a job whose rollout failed. The FSM rejects the entry if
// the job has changed in the meantime.
func (l *Loop) revert(ctx context.Context, j *job, failed, to *berthv1.Job, now time.Time) {
	reverted := reconcile.Revert(failed, to)
	if l.cfg.AdmitRevert != nil {
		var err error
		if reverted, err = l.cfg.AdmitRevert(reverted); err != nil {
			j.refusedRevert = &refusedRevert{failed.GetSpecRevision(), problem.From(err).Reason}
		}
		if reverted == nil {
			l.schedule(j, now.Add(revertPollInterval), berthv1.Evaluation_job_changed)
			return
		}
	}
	command := &berthv1.JobRegistered{Job: reverted, Check: true, CheckRevision: failed.GetSpecRevision(), Evaluation: &berthv1.Evaluation{
		Id: l.cfg.NewID(), Namespace: j.key.namespace, Job: j.key.name, JobVersion: reverted.GetVersion(), Trigger: berthv1.Evaluation_job_changed}}
	j.inFlight++
	l.inFlight++
	go func() {
		p := &proposal{entry: &entry{jobs: map[jobKey]struct{}{j.key: {}}}}
		p.result, p.err = l.cfg.Proposer.Propose(ctx, fsm.NewEntry(now, func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_JobRegistered{JobRegistered: command}
		}))
		if p.err == nil {
			p.err = p.result.Err
		}
		l.deliver(ctx, p)
	}()
}
