package conductor

import (
	"cmp"
	"context"
	"encoding/json"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/invisible"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxText bounds a message that comes from a BMC or a ramdisk, in characters.
const maxText = 600

func (o *operation) newReport(result berthv1.ReportMachineRequest_Result) *berthv1.ReportMachineRequest {
	o.progress.State, _ = json.Marshal(o.state)
	return &berthv1.ReportMachineRequest{
		NodeId: o.c.cfg.NodeID, MachineId: o.machine.GetId(), Epoch: o.machine.GetEpoch(), OperationId: o.machine.GetOperation().GetId(),
		Result: result, Progress: proto.CloneOf(o.progress), Failure: o.failure, Power: o.power, BmcInfo: o.info, Inventory: o.inventory,
		FirstUse: o.conn.firstUse(),
	}
}

// send sends a report, and retries until the servers have stored or rejected it.
func (o *operation) send(ctx context.Context, report *berthv1.ReportMachineRequest) error {
	_, err := callUntilAnswered(ctx, o.c, berthv1.ConductorServiceClient.ReportMachine, report)
	if err != nil && ctx.Err() != nil {
		return ctx.Err()
	}
	o.info, o.inventory = nil, nil // do not resend: these were either stored or caused the rejection
	switch {
	case err == nil:
		return nil
	case problem.Is(err, problem.Conflict), problem.Is(err, problem.NotFound):
		return errOutdated
	}
	return problem.New(problem.Invalid, "", "the servers refused the conductor's report: %w", err).
		WithRemedy("check that the conductor, its ramdisk and the servers have the same version")
}

func (o *operation) persist(ctx context.Context) error {
	return o.send(ctx, o.newReport(berthv1.ReportMachineRequest_running))
}

// reportBytes reports the progress of a write. It does not retry, because the next report
// supersedes this one.
func (o *operation) reportBytes(ctx context.Context) {
	_, _ = call(ctx, o.c, rpcTimeout, berthv1.ConductorServiceClient.ReportMachine, o.newReport(berthv1.ReportMachineRequest_running))
}

func (o *operation) reportResult(ctx context.Context) error {
	report := o.newReport(berthv1.ReportMachineRequest_failed)
	if o.failure == nil {
		report.Result = berthv1.ReportMachineRequest_succeeded
		if o.kind() == berthv1.MachineOperation_deploy && o.state.Address != "" {
			report.Addresses = []string{o.state.Address}
		}
	}
	err := o.send(ctx, report)
	switch {
	case err == nil:
		o.reported = true
		close(o.boot.settled)
		o.log.Info("operation finished", "result", report.Result.String())
	case isPermanent(err) && o.failure == nil:
		o.fail(err)
		return o.reportResult(ctx)
	case isPermanent(err):
		o.log.Error("cannot report the operation's failure", "error", err)
		return errOutdated
	}
	return err
}

// formatFailure converts an error to a Problem with a printable reason and remedy.
func formatFailure(err error) *berthv1.Problem {
	p := problem.From(err)
	return &berthv1.Problem{
		Kind: string(p.Kind), Reason: printable(p.Reason),
		Remedy: printable(cmp.Or(p.Remedy, "check the recorded console and the conductor's log")),
	}
}

// printable makes text from a BMC or a machine safe to store and to print on a terminal.
func printable(text string) string { return invisible.Line(strings.ToValidUTF8(text, "?"), maxText) }
