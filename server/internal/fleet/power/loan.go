package power

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/workload/owned"
)

// placeTimeout is how long the job of a loan may wait for its machine.
const placeTimeout = time.Minute

func (rec *record) joinFailures(now time.Time) (count int) {
	for _, f := range rec.GetFailures() {
		if f.GetStep() == stepJoin && lasts(f, now) {
			count++
		}
	}
	return count
}

// nodeOf returns the node of a borrowed machine, or nil. After a reinstallation, that is the newest one.
func (r *round) nodeOf(loan *berthv1.MachineLoan) (node *berthv1.Node) {
	for n := range r.view.NodesByName(loan.GetMachineName()) {
		if r.record.loanOf(n) == loan && n.GetCreateRevision() > node.GetCreateRevision() {
			node = n
		}
	}
	return node
}

// advanceLoan takes the next step of a borrowed machine.
func (r *round) advanceLoan(ctx context.Context, loan *berthv1.MachineLoan) error {
	n, m := r.nodeOf(loan), r.view.Machine(loan.GetMachineId())
	stopping := n.GetHold().GetPower().GetPhase() == berthv1.HostPower_stopping
	switch phase := loan.GetPhase(); {
	case phase == berthv1.MachineLoan_returning:
		return r.handBack(ctx, loan, n, m)
	case stopping && r.objection(n) != "":
		return r.keep(ctx, n, r.objection(n))
	case stopping:
		return r.enterLoan(ctx, loan, berthv1.MachineLoan_returning, "return", "the pool does not need it")
	case n != nil && n.GetId() != loan.GetNodeId():
		loan.NodeId = n.GetId()
		return r.enterLoan(ctx, loan, berthv1.MachineLoan_joined, "join", loan.GetReason())
	case phase == berthv1.MachineLoan_installing:
		return r.install(ctx, loan, m)
	case n == nil:
		// Garbage collection also removes a node that has volumes, though not one with retained disks.
		if gone := (&berthv1.Node{Id: loan.GetNodeId(), Name: loan.GetMachineName()}); cmp.Or(r.localData(gone), r.role(gone)) == "" {
			return r.enterLoan(ctx, loan, berthv1.MachineLoan_returning, "return", "its node was removed")
		}
	}
	return nil
}

func (r *round) enterLoan(ctx context.Context, loan *berthv1.MachineLoan, phase berthv1.MachineLoan_Phase, action, reason string) error {
	loan.Phase, loan.Since, loan.Reason = phase, timestamppb.New(r.now), clip(reason)
	return r.note(ctx, loan.GetMachineName(), action, reason)
}

// jobOf returns the job of a loan, or nil.
func (r *round) jobOf(loan *berthv1.MachineLoan) *berthv1.Job {
	if job := r.view.Job(loan.GetNamespace(), loan.GetJob()); job.GetOwner() == r.owner {
		return job
	}
	return nil
}

func belongsTo(m *berthv1.Machine, loan *berthv1.MachineLoan) bool {
	return m.GetOwner().GetNamespace() == loan.GetNamespace() && m.GetOwner().GetJob() == loan.GetJob()
}

// install submits the job of a loan, and ends the loan if the machine does not join.
func (r *round) install(ctx context.Context, loan *berthv1.MachineLoan, m *berthv1.Machine) error {
	fail := func(reason string) error {
		r.record.addFailure(r.now, loan.GetMachineId(), loan.GetMachineName(), stepJoin, reason)
		return r.enterLoan(ctx, loan, berthv1.MachineLoan_returning, "fail", reason)
	}
	switch b, age := r.policy.GetBorrow(), r.since(loan.GetSince()); {
	case b == nil || m == nil:
		return r.enterLoan(ctx, loan, berthv1.MachineLoan_returning, "return", "the borrow block or the machine was removed")
	case r.jobOf(loan) == nil:
		owner := proto.CloneOf(r.resource)
		owner.Namespace = loan.GetNamespace()
		job, err := owned.Admit(r.view, owner, installJob(r.pool, b, pinnedConfig(r.resource), loan))
		if err == nil && r.view.Namespace(loan.GetNamespace()) == nil {
			err = fmt.Errorf("project %s does not exist", loan.GetNamespace())
		}
		if err != nil {
			return fail("its job was refused: " + err.Error())
		}
		r.acted = true
		return owned.Sync(ctx, r.Leader(), owner, job)
	case m.GetQuarantine() != nil:
		return fail(m.GetQuarantine().GetStage() + " has failed: " + m.GetQuarantine().GetProblem().GetReason())
	case r.paused != "":
	case !belongsTo(m, loan) && age > placeTimeout:
		return fail(fmt.Sprintf("its job was not placed: another job took the machine, or the quota of project %s is used up", loan.GetNamespace()))
	case age > b.GetJoinTimeout().AsDuration():
		return fail(fmt.Sprintf("its agent did not connect within %s", b.GetJoinTimeout().AsDuration()))
	}
	return nil
}

// handBack purges the job of a loan, which powers off and erases the machine, and removes the host's node, which
// revokes its certificate. The loan ends when the machine is clean or waits for an operator.
func (r *round) handBack(ctx context.Context, loan *berthv1.MachineLoan, n *berthv1.Node, m *berthv1.Machine) error {
	var entry func(*berthv1.LogEntry)
	switch job := r.jobOf(loan); {
	case job != nil && !job.GetPurge():
		evaluation := &berthv1.Evaluation{Id: uuid.NewString(), Namespace: job.GetNamespace(), Job: job.GetName(), JobVersion: job.GetVersion(), Trigger: berthv1.Evaluation_job_changed}
		entry = func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_JobStopped{JobStopped: &berthv1.JobStopped{
				Namespace: job.GetNamespace(), Job: job.GetName(), Purge: true, Discard: true, Check: true, CheckRevision: job.GetSpecRevision(), Evaluation: evaluation,
			}}
		}
	case n.GetStatus() == berthv1.Node_asleep || n.GetStatus() == berthv1.Node_down:
		entry = func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_NodesChanged{NodesChanged: &berthv1.NodesChanged{NodeIds: []string{n.GetId()}, Remove: true}}
		}
	case n != nil || belongsTo(m, loan) && m.GetQuarantine() == nil && m.GetMaintenance() == "":
		return nil
	default:
		r.record.Loans = slices.DeleteFunc(r.record.Loans, func(l *berthv1.MachineLoan) bool { return l == loan })
		if belongsTo(m, loan) {
			return r.note(ctx, loan.GetMachineName(), "return", "the machine waits for an operator before it is erased")
		}
		return r.note(ctx, loan.GetMachineName(), "return", "the machine is free again")
	}
	r.acted = true
	return controllers.Commit(ctx, r.Proposer, entry)
}
