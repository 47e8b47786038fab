package maintenance

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/fleet/nodeops"
)

// The values of NodeMaintenance.Step.
const (
	stepWait      = "wait"
	stepDrain     = "drain"
	stepJob       = "job"
	stepReboot    = "reboot"
	stepVerify    = "verify"
	stepVerifyJob = "verify-job"
	stepCheck     = "check"
	stepReturn    = "return"
	stepDone      = "done"
	stepSkipped   = "skipped"
	// stepDropped removes an unchanged node from a cancelled maintenance. It is never stored.
	stepDropped = "dropped"
)

var steps = []string{stepWait, stepDrain, stepJob, stepReboot, stepVerify, stepVerifyJob, stepCheck, stepReturn, stepDone}

const (
	// forceGrace is how long allocations may take to stop after a forced drain's deadline.
	forceGrace = 10 * time.Minute
	// orderTimeout bounds the wait for a reboot command, which delays the other nodes.
	orderTimeout = 3 * time.Second
)

// outcome is the result of checking a step. The zero value is success.
type outcome struct {
	pending, failed bool
	// blocked is set if a pending step may need an operator.
	blocked bool
	message string
}

func waiting(format string, args ...any) outcome {
	return outcome{pending: true, message: fmt.Sprintf(format, args...)}
}

func blocked(format string, args ...any) outcome {
	return outcome{pending: true, blocked: true, message: fmt.Sprintf(format, args...)}
}

func failing(format string, args ...any) outcome {
	return outcome{failed: true, message: fmt.Sprintf(format, args...)}
}

// unless returns success, or waits for the next attempt of a call that returned an error.
func unless(err error) outcome {
	if err != nil {
		return waiting("%v", err)
	}
	return outcome{}
}

// clip shortens a message and makes it valid UTF-8, as a log entry requires.
func clip(message string) string { return string([]rune(message[:min(len(message), maxMessage)])) }

func (r *run) enter(n *berthv1.NodeMaintenance, step string) {
	n.Step, n.StepTime, n.Message, n.Failed, n.HealthyTime = step, timestamppb.New(r.now), "", false, nil
}

// retry repeats a failed step. A node that an operator has taken over starts again, because it may
// no longer be drained.
func (r *run) retry(n *berthv1.NodeMaintenance) {
	step := n.GetStep()
	if hold := r.view().Node(n.GetNodeId()).GetHold(); step != stepReturn && (hold.GetOwner() != r.owner || hold.GetOverridden()) {
		step, n.BootId = stepWait, ""
	}
	// After a restore, the job may still be running. A second one must not start next to it.
	if job := r.view().Job(fleetkind.SplitJob(n.GetJob())); job == nil || job.GetStopped() || job.Failed() || job.GetStatus() == berthv1.Job_dead {
		n.Attempt++
	}
	r.enter(n, step)
}

// advance acts on a node's stored step, and moves it to the next one if that is complete.
func (r *run) advance(ctx context.Context, n *berthv1.NodeMaintenance) {
	early := n.GetStep() == stepWait || n.GetStep() == stepDrain
	switch {
	case slices.Contains(r.spec.GetSkip(), n.GetName()) && (n.GetStep() != stepReturn || n.GetFailed()), r.spec.GetCancelled() && (early || n.GetFailed()):
		r.leave(ctx, n)
	case n.GetFailed():
		if r.view().Node(n.GetNodeId()).MaintainedBy(r.owner) {
			_ = r.Ops.Park(ctx, n.GetNodeId(), r.owner) // the next reconciliation tries again
		}
	case early && r.halted():
		if r.Ops.Release(ctx, n.GetNodeId(), r.owner) == nil && n.GetStep() == stepDrain {
			r.enter(n, stepWait)
		}
		n.StepTime, n.Message = nil, "" // its timeout starts when the maintenance resumes
	default:
		if n.GetStepTime() == nil {
			n.StepTime = timestamppb.New(r.now)
		}
		r.record(n, r.perform(ctx, n))
	}
}

func (r *run) record(n *berthv1.NodeMaintenance, o outcome) {
	if limit := r.timeout(n.GetStep()); o.pending && limit > 0 && r.now.Sub(n.GetStepTime().AsTime()) >= limit {
		o = failing("not complete after %s: %s", limit, o.message)
	}
	if o.pending || o.failed {
		n.Failed, n.Message = o.failed, clip(o.message)
		if o.blocked && r.blocked == "" {
			r.blocked = fmt.Sprintf("node %s, step %s: %s", n.GetName(), n.GetStep(), n.GetMessage())
		}
		return
	}
	unused := map[string]bool{stepJob: r.spec.GetJob() == "", stepReboot: !r.spec.GetReboot(), stepVerifyJob: r.spec.GetVerifyJob() == "", stepCheck: !r.spec.GetCheck()}
	next := slices.Index(steps, n.GetStep()) + 1
	for unused[steps[next]] {
		next++
	}
	r.enter(n, steps[next])
	n.Changed = n.GetChanged() || n.GetStep() == stepJob || n.GetStep() == stepVerifyJob
	if n.GetStep() == stepDone && r.view().Node(n.GetNodeId()).GetEligibility() != berthv1.Node_eligible {
		n.Message = "an operator has made the node ineligible"
	}
}

// timeout returns how long a step may take, or 0. A job's timeout is checked where it is stopped.
func (r *run) timeout(step string) time.Duration {
	switch {
	case step == stepDrain && r.spec.GetForce():
		return r.spec.GetDrainTimeout().AsDuration() + forceGrace
	case step == stepWait || step == stepDrain:
		return r.spec.GetDrainTimeout().AsDuration()
	case step == stepReboot || step == stepVerify || step == stepReturn:
		return r.spec.GetRebootTimeout().AsDuration()
	case step == stepCheck:
		return r.spec.GetJobTimeout().AsDuration()
	}
	return 0
}

func (r *run) perform(ctx context.Context, n *berthv1.NodeMaintenance) outcome {
	node := r.view().Node(n.GetNodeId())
	switch step := n.GetStep(); {
	case step == stepReturn:
		return r.returnToService(ctx, n)
	case node == nil:
		return failing("the node was removed")
	case step == stepWait:
		return r.acquire(ctx, n, node)
	case step == stepDrain && !node.MaintainedBy(r.owner): // it was released, and the status was not stored
		r.enter(n, stepWait)
		return waiting("")
	case !node.MaintainedBy(r.owner):
		return failing("the maintenance no longer holds the node")
	case node.GetHold().GetOverridden():
		if err := r.stopJobOf(ctx, n); err != nil {
			return unless(err)
		}
		return failing("an operator has changed the node's drain or eligibility")
	}
	if !node.GetHold().Counts() && n.GetStep() != stepVerify { // other automation has not counted a parked hold
		if why := r.quorumRisk(ctx, node); why != "" {
			return blocked("%s", why)
		}
	}
	if err := r.Ops.Acquire(ctx, node.GetId(), r.owner, r.budget(), true); err != nil { // after a retry, the hold is parked
		return unless(err)
	}
	switch n.GetStep() {
	case stepDrain:
		return r.drain(ctx, n, node)
	case stepJob:
		return r.runJob(ctx, n, r.spec.GetJob())
	case stepReboot:
		return r.reboot(ctx, n, node)
	case stepVerify:
		return r.verify(ctx, n, node)
	case stepCheck:
		return r.check(ctx, n)
	}
	return r.runJob(ctx, n, r.spec.GetVerifyJob())
}

func (r *run) budget() nodeops.Budget { return nodeops.Budget{Nodes: r.spec.GetMaxNodes()} }

// acquire holds a node, unless a later step is certain to fail.
func (r *run) acquire(ctx context.Context, n *berthv1.NodeMaintenance, node *berthv1.Node) outcome {
	for _, ref := range []string{r.spec.GetJob(), r.spec.GetVerifyJob()} {
		if ref == "" {
			continue
		}
		job, o := r.admitted(ctx, ref)
		if job == nil {
			return o
		}
		// The job or the reboot may be what satisfies the constraints of verify_job.
		if failed := failedConstraint(job, node); failed != "" && ref == r.spec.GetJob() {
			return failing("job %s cannot run on the node, which fails its constraint %s", ref, failed)
		}
	}
	switch {
	case r.spec.GetReboot() && !node.CanReboot():
		return failing("the agent's configuration has no repair.reboot_command")
	case node.GetStatus() != berthv1.Node_ready:
		return waiting("node %s is %s", node.GetName(), node.GetStatus())
	case node.MaintainedBy(r.owner) && node.GetHold().GetOverridden():
		if err := r.Ops.Release(ctx, node.GetId(), r.owner); err != nil {
			return unless(err)
		}
	}
	if why := r.quorumRisk(ctx, node); why != "" {
		return waiting("%s", why)
	}
	if o := r.needed(ctx, node); o.pending {
		return o
	}
	if err := r.Ops.Acquire(ctx, node.GetId(), r.owner, r.budget(), true); err != nil {
		return unless(err)
	}
	r.survey = nil // the next node competes with this one for the free capacity
	n.StartTime, n.StoppedAllocs = timestamppb.New(r.now), nil
	for _, d := range node.GetDrivers() {
		if d.GetHealthy() && !slices.Contains(n.GetDrivers(), d.GetName()) {
			n.Drivers = append(n.Drivers, d.GetName())
		}
	}
	return outcome{}
}

func (r *run) reboot(ctx context.Context, n *berthv1.NodeMaintenance, node *berthv1.Node) outcome {
	switch {
	case !r.spec.GetReboot() && n.GetBootId() == "": // the spec has changed
		return outcome{}
	case n.GetBootId() == "":
		if node.GetBootId() == "" {
			return failing("the node reports no boot ID")
		}
		if why := r.quorumRisk(ctx, node); why != "" {
			return blocked("%s", why)
		}
		n.BootId, n.Changed, n.StepTime = node.GetBootId(), true, timestamppb.New(r.now)
	case nodeops.Rebooted(node, n.GetBootId()):
		return outcome{}
	case node.GetStatus() == berthv1.Node_ready:
		if why := r.quorumRisk(ctx, node); why != "" {
			return blocked("%s", why)
		}
		ctx, cancel := context.WithTimeout(ctx, orderTimeout)
		defer cancel()
		if _, err := r.Ops.Reboot(ctx, node.GetId(), n.GetBootId()); nodeops.Permanent(err) {
			return failing("%v", err)
		}
	}
	return waiting("waiting for the node to return with a new boot ID")
}

func (r *run) verify(ctx context.Context, n *berthv1.NodeMaintenance, node *berthv1.Node) outcome {
	if why := r.unhealthy(ctx, n, node); why != "" {
		n.HealthyTime = nil
		return waiting("%s", why)
	}
	if n.GetHealthyTime() == nil {
		n.HealthyTime = timestamppb.New(r.now)
	}
	if stable := r.spec.GetStableFor().AsDuration(); r.now.Sub(n.GetHealthyTime().AsTime()) < stable {
		return waiting("the node must stay healthy for %s", stable)
	}
	return outcome{}
}

// unhealthy returns why a node cannot return to service, or "".
func (r *run) unhealthy(ctx context.Context, n *berthv1.NodeMaintenance, node *berthv1.Node) string {
	if node.GetStatus() != berthv1.Node_ready {
		return "the node is " + node.GetStatus().String()
	}
	for _, c := range node.GetConditions() {
		if c.GetStopsPlacement() {
			return "the node has the condition " + c.GetType()
		}
	}
	for _, name := range n.GetDrivers() {
		if !slices.ContainsFunc(node.GetDrivers(), func(d *berthv1.DriverInfo) bool { return d.GetName() == name && d.GetHealthy() }) {
			return "driver " + name + " is not healthy"
		}
	}
	return r.serverMissing(ctx, node)
}

// leave takes a node out of the maintenance before it is done.
func (r *run) leave(ctx context.Context, n *berthv1.NodeMaintenance) {
	if r.abandon(ctx, n) != nil {
		return // the next reconciliation tries again
	}
	step := stepSkipped
	if !n.GetChanged() && !n.GetFailed() && !slices.Contains(r.spec.GetSkip(), n.GetName()) {
		step = stepDropped
	}
	if r.enter(n, step); n.GetChanged() && r.view().Node(n.GetNodeId()).GetEligibility() == berthv1.Node_ineligible {
		n.Message = "not verified, so it stays ineligible until: berth node eligibility -enable " + n.GetName()
	}
}

// abandon stops a node's job and releases the node. A host that may have changed stays ineligible.
func (r *run) abandon(ctx context.Context, n *berthv1.NodeMaintenance) error {
	if err := r.stopJobOf(ctx, n); err != nil {
		return err
	}
	if node := r.view().Node(n.GetNodeId()); n.GetChanged() && n.GetStep() != stepReturn && node.MaintainedBy(r.owner) && node.GetHold().GetCordoned() {
		// A change that does not name the hold counts as an operator's, which the release keeps.
		err := controllers.Commit(ctx, r.Ops.Propose, func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_NodesChanged{NodesChanged: &berthv1.NodesChanged{NodeIds: []string{node.GetId()}, Eligibility: berthv1.Node_ineligible.Enum()}}
		})
		if err != nil {
			return err
		}
	}
	return r.Ops.Release(ctx, n.GetNodeId(), r.owner)
}
