package conductor

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// attemptDelay is the wait before the second attempt. It grows with each attempt.
	attemptDelay = 2 * time.Second
	// resumeGrace is the minimum time that a resumed step gets, even if its deadline has passed.
	resumeGrace = time.Minute
	// maxTakeovers is how many times a change of conductor may restart an operation. These
	// restarts do not count as attempts.
	maxTakeovers = 5
	maxStages    = 32
)

// errOutdated means that the operation is no longer assigned to this conductor.
var errOutdated = errors.New("the operation is outdated")

// step is a repeatable part of an operation: it observes, acts, waits for evidence and verifies.
type step struct {
	// name is persisted, and unique within an operation.
	name    string
	timeout time.Duration
	// run executes the step and returns its evidence. If ctx reaches its deadline, the error
	// describes what the step was waiting for.
	run func(ctx context.Context) (evidence string, err error)
	// armed is set if the netboot gate is open during the step.
	armed bool
	// bound is set if the machine communicates with the conductor that booted it, so no other
	// conductor can continue the step.
	bound bool
	// writes is set if the step may change a disk.
	writes bool
	// checkpoint is set if a retry of this or a later step starts here.
	checkpoint bool
	// final is set if a failure is not retried.
	final bool
}

// savedState is the encoding of MachineProgress.state.
type savedState struct {
	// Pin identifies the conductor that began the current boot.
	Pin string `json:"pin,omitempty"`
	// Token is the hash of the token to which the boot is bound.
	Token     string `json:"token,omitempty"`
	Address   string `json:"address,omitempty"`
	Takeovers int    `json:"takeovers,omitempty"`
}

// operation executes one MachineOperation. Only its machine's goroutine uses it.
type operation struct {
	c       *Conductor
	owner   *machine
	order   *berthv1.MachineOrder
	machine *berthv1.Machine
	log     *slog.Logger
	steps   []step

	progress  *berthv1.MachineProgress
	state     savedState
	stepIndex int // index of the current step; len(steps) after the last
	failure   *berthv1.MachineFailure
	reported  bool // the servers have the result

	// Observations that accompany the next report.
	power     berthv1.Machine_Power
	info      *berthv1.BmcInfo
	inventory *berthv1.MachineInventory

	conn    *connection
	boot    *boot
	disarm  func() // nil while the gate is closed
	content content
	medium  *medium // the last virtual media that was served
	// Console offsets of the start of the operation and of the last power-on.
	started, poweredOn int64
}

func newOperation(m *machine, order *berthv1.MachineOrder) *operation {
	machine := order.GetMachine()
	o := &operation{
		c: m.c, owner: m, order: order, machine: machine,
		log:      m.c.cfg.Log.With("machine", machine.GetName(), "operation", machine.GetOperation().GetKind().String()),
		progress: cmp.Or(proto.CloneOf(machine.GetOperation().GetProgress()), &berthv1.MachineProgress{}),
	}
	o.steps = o.plan()
	o.progress.Attempt, o.progress.MaxAttempts = max(o.progress.Attempt, 1), uint32(o.c.cfg.Attempts)
	o.stepIndex = slices.IndexFunc(o.steps, func(s step) bool { return s.name == o.progress.Step })
	switch {
	case o.stepIndex < 0 || json.Unmarshal(o.progress.State, &o.state) != nil:
		o.restart(0)
	case o.state.Pin == o.c.pin:
		o.expectBoot()
	case !o.steps[o.stepIndex].bound:
		o.state.Pin = o.c.pin
		o.expectBoot()
	default:
		o.takeOver()
	}
	return o
}

// takeOver restarts an operation whose current boot is bound to another conductor, so the machine
// netboots again. An image write then transfers only the missing chunks.
func (o *operation) takeOver() {
	cause := problem.New(problem.Unavailable, "", "the conductor changed during %q", o.progress.Step).
		WithRemedy("check why the conductors of the zone restart or lose contact with the servers")
	if o.state.Takeovers++; o.state.Takeovers > maxTakeovers {
		o.expectBoot()
		o.fail(cause)
		return
	}
	o.progress.LastError = cause.Proto()
	o.restart(0)
}

func (o *operation) kind() berthv1.MachineOperation_Kind { return o.machine.GetOperation().GetKind() }

func (o *operation) mac() string { return o.machine.GetSpec().GetBootMac() }

// restart moves back to a step. Starting over invalidates the previous boot.
func (o *operation) restart(index int) {
	if index == 0 {
		o.progress.Nonce, o.progress.Stages = rand.Text(), nil
		o.state = savedState{Pin: o.c.pin, Takeovers: o.state.Takeovers}
		o.expectBoot()
	}
	o.enter(index)
}

func (o *operation) expectBoot() {
	o.boot = newBoot(o.progress.Nonce, o.state.Token)
	o.c.endpoint.expect(o.owner, o.mac(), o.boot)
}

// enter makes a step the current one.
func (o *operation) enter(index int) {
	if o.stepIndex = index; index == len(o.steps) {
		return
	}
	p, s, now := o.progress, o.steps[index], time.Now()
	p.Step, p.Deadline, p.DoneBytes, p.TotalBytes = s.name, timestamppb.New(now.Add(s.timeout)), 0, 0
	p.Stages = append(p.Stages[max(0, len(p.Stages)+1-maxStages):], &berthv1.MachineStage{Name: s.name, StartTime: timestamppb.New(now)})
	p.DisksWritten = p.DisksWritten || s.writes
}

// run executes the remaining steps and reports the result. It returns ctx's error if it was
// interrupted, and can then be called again.
func (o *operation) run(ctx context.Context, conn *connection) error {
	defer o.closeGate()
	if o.conn != conn && conn.err == nil {
		o.started = conn.console.offset()
		o.poweredOn = o.started
	}
	if o.conn = conn; conn.err != nil && o.failure == nil {
		o.fail(conn.err)
	}
	for o.failure == nil && o.stepIndex < len(o.steps) {
		evidence, err := o.runStep(ctx, o.steps[o.stepIndex])
		switch {
		case o.c.lease.check(ctx) != nil:
			return ctx.Err()
		case errors.Is(err, errOutdated):
			return err
		case err == nil:
			o.finishStep(evidence)
		default:
			if err := o.retry(ctx, err); err != nil {
				return err
			}
		}
	}
	o.closeGate()
	o.ejectAfterFailure(ctx)
	return o.reportResult(ctx)
}

// runStep persists a step and runs it until its deadline.
func (o *operation) runStep(ctx context.Context, s step) (evidence string, err error) {
	if !s.armed {
		o.closeGate()
	}
	if err := o.persist(ctx); err != nil {
		return "", err
	}
	if err := o.c.lease.check(ctx); err != nil {
		return "", err
	}
	// The deadline may come from the clock of another host, or have passed while no conductor ran.
	remaining := min(s.timeout, max(resumeGrace, time.Until(o.progress.GetDeadline().AsTime())))
	ctx, cancel := context.WithTimeout(ctx, remaining)
	defer cancel()
	if s.armed {
		if err := o.openGate(ctx); err != nil {
			return "", err
		}
	}
	return s.run(ctx)
}

func (o *operation) finishStep(evidence string) {
	o.log.Debug("step finished", "step", o.progress.Step, "evidence", evidence)
	if stages := o.progress.Stages; len(stages) > 0 {
		stages[len(stages)-1].FinishTime, stages[len(stages)-1].Evidence = timestamppb.Now(), printable(evidence)
	}
	o.enter(o.stepIndex + 1)
}

// retry starts the next attempt after a step has failed, or fails the operation.
func (o *operation) retry(ctx context.Context, cause error) error {
	o.closeGate()
	if isPermanent(cause) || o.steps[o.stepIndex].final || o.progress.Attempt >= o.progress.MaxAttempts {
		o.fail(cause)
		return nil
	}
	o.log.Warn("attempt failed", "step", o.progress.Step, "attempt", o.progress.Attempt, "error", cause)
	o.progress.LastError = formatFailure(cause)
	o.progress.LastError.Field = o.progress.Step
	index := o.stepIndex
	for index > 0 && !o.steps[index].checkpoint {
		index--
	}
	o.progress.Attempt++
	o.restart(index)
	return delay.Sleep(ctx, attemptDelay*time.Duration(o.progress.Attempt-1))
}

func (o *operation) fail(cause error) {
	o.log.Error("operation failed", "step", o.progress.Step, "attempt", o.progress.Attempt, "error", cause)
	o.failure = &berthv1.MachineFailure{Stage: o.progress.Step, Problem: formatFailure(cause), Time: timestamppb.Now()}
	if o.conn != nil && o.conn.err == nil {
		o.failure.Console = o.conn.console.since(o.started)
	}
	o.c.endpoint.expect(o.owner, o.mac(), nil) // makes the ramdisk cancel its order
}

func (o *operation) closeGate() {
	if o.disarm != nil {
		o.disarm()
		o.disarm = nil
	}
}

// close releases the operation's images. The operation may be nil, and may be closed twice.
func (o *operation) close() {
	if o != nil {
		o.content.release()
	}
}
