package metal

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/bytesize"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// machineFlags are the flags of commands that start operations.
type machineFlags struct {
	detach bool
}

func (f *machineFlags) register(a *app, cmd *cobra.Command, confirms bool) {
	cmd.Flags().BoolVar(&f.detach, "detach", false, "return without waiting for the operation")
	if confirms {
		a.WithYes(cmd)
	}
	a.WithOutput(cmd)
}

// finishMachines waits for the machines' operations and prints the result. It fails if a machine
// is quarantined.
func (a *app) finishMachines(ctx context.Context, c *client.Client, f *machineFlags, machines ...*berthv1.Machine) (err error) {
	if len(machines) != 1 {
		return a.finishMachineList(ctx, c, f, machines)
	}
	m, awaited := machines[0], machines[0].Busy() && !f.detach
	if awaited {
		if m, err = a.awaitMachine(ctx, c, m, !a.Structured()); err != nil {
			return err
		}
	}
	if err := a.Show(m, func() { a.printMachineResult(m) }); err != nil || !awaited {
		return err
	}
	return quarantineExit(m)
}

func (a *app) finishMachineList(ctx context.Context, c *client.Client, f *machineFlags, machines []*berthv1.Machine) (err error) {
	var exit error
	for i, m := range machines { // the operations run concurrently
		if !m.Busy() || f.detach {
			continue
		}
		if machines[i], err = a.awaitMachine(ctx, c, m, false); err != nil {
			return err
		}
		a.Note("%d/%d  %s is %s", i+1, len(machines), m.GetName(), machineState(machines[i]))
		if exit == nil {
			exit = quarantineExit(machines[i])
		}
	}
	if len(machines) == 0 && !a.Structured() {
		return nil
	}
	if err := MachineTable.Show(a.App, machines); err != nil {
		return err
	}
	return exit
}

func quarantineExit(m *berthv1.Machine) error {
	if m.GetQuarantine() != nil {
		return &cli.ExitStatus{Code: cli.ExitError}
	}
	return nil
}

// awaitMachine returns the machine once it has no operation to execute.
func (a *app) awaitMachine(ctx context.Context, c *client.Client, m *berthv1.Machine, verbose bool) (*berthv1.Machine, error) {
	log := &stageLog{app: a, printed: map[string]bool{}}
	for {
		if m.Busy() && m.GetConductor() == nil && log.markPrinted("conductor") {
			a.Note("%s is waiting for a conductor in zone %s. Ctrl-C stops watching; the operation continues.", m.GetName(), m.GetSpec().GetZone())
		}
		if verbose {
			log.print(m)
		}
		if !m.Busy() {
			return m, nil
		}
		var err error
		if m, err = c.Machines.GetMachine(ctx, &berthv1.GetMachineRequest{Machine: m.GetId(), Index: m.GetModifyRevision()}); err != nil {
			return nil, err
		}
	}
}

// stageLog prints each stage of a machine's operations once.
type stageLog struct {
	app          *app
	printed      map[string]bool
	lastProgress time.Time
}

// markPrinted records the line that parts identify, and reports whether it is new.
func (l *stageLog) markPrinted(parts ...any) bool {
	key := fmt.Sprintln(parts...)
	seen := l.printed[key]
	l.printed[key] = true
	return !seen
}

func (l *stageLog) print(m *berthv1.Machine) {
	if last := m.GetLastOperation(); l.printed[fmt.Sprintln(last.GetId())] {
		l.printStages(last)
	}
	op := m.GetOperation()
	if op == nil {
		return
	}
	if l.markPrinted(op.GetId()) {
		l.app.Printf("%s: %s\n", m.GetName(), operationText(op))
	}
	l.printStages(op)
	if p := op.GetProgress(); p.GetDoneBytes() < p.GetTotalBytes() && time.Since(l.lastProgress) > 3*time.Second {
		l.lastProgress = time.Now()
		l.app.Printf("  %s\n", ui.OneLine(stepText(p)))
	}
}

func (l *stageLog) printStages(op *berthv1.MachineOperation) {
	p := op.GetProgress()
	if cause := p.GetLastError(); cause != nil && p.GetAttempt() > 1 && l.markPrinted(op.GetId(), p.GetAttempt()) {
		l.app.Printf("  attempt %d of %d, after: %s\n", p.GetAttempt(), p.GetMaxAttempts(), ui.OneLine(cause.GetReason()))
	}
	for _, s := range p.GetStages() {
		if s.GetFinishTime() != nil && l.markPrinted(op.GetId(), p.GetAttempt(), s.GetName(), s.GetStartTime().AsTime()) {
			l.app.Printf("%s\n", stageLine(s, s.GetFinishTime().AsTime()))
		}
	}
}

// stageLine formats a stage that lasted until end.
func stageLine(s *berthv1.MachineStage, end time.Time) string {
	took := ui.Seconds(max(0, end.Sub(s.GetStartTime().AsTime())))
	return strings.TrimRight(ui.OneLine(fmt.Sprintf("  %-18s %8s  %s", s.GetName(), took, s.GetEvidence())), " ")
}

func stepText(p *berthv1.MachineProgress) string {
	if total := p.GetTotalBytes(); total > 0 {
		return fmt.Sprintf("%s, %.0f%% of %s", p.GetStep(), 100*float64(p.GetDoneBytes())/float64(total), bytesize.Format(total))
	}
	return p.GetStep()
}

func operationText(op *berthv1.MachineOperation) string {
	text := strings.ReplaceAll(op.GetKind().String(), "_", " ")
	if image, _, _ := strings.Cut(op.GetInstallation().GetImage(), "@"); image != "" {
		text += " " + image + " on"
		if len(op.GetDisks()) == 0 {
			text += " the installer's choice of disks"
		}
	}
	if len(op.GetDisks()) > 0 {
		text += " " + diskLabels(op)
	}
	return ui.OneLine(text + " (" + op.GetReason() + ")")
}

// printMachineResult prints a machine's state and the next step.
func (a *app) printMachineResult(m *berthv1.Machine) {
	name := m.GetName()
	switch phase := m.GetPhase(); {
	case m.GetQuarantine() != nil:
		a.Printf("%s is %s.\n", name, a.Paint(ui.Bad, "quarantined"))
		a.printQuarantine(m)
	case m.GetMaintenance() != "":
		a.Printf("%s is in maintenance. End it with: berth machine maintenance -off %s\n", name, name)
	case m.Busy():
		a.Printf("%s is %s. Follow it with: berth machine status -wait %s\n", name, phase, name)
	case phase == berthv1.Machine_rescue:
		a.Printf("%s is running the rescue shell. Connect with: berth machine console %s\n", name, name)
	case phase == berthv1.Machine_retained:
		a.Printf("%s is retained: its disks hold data. Erase them with: berth machine clean %s\n", name, name)
	case phase == berthv1.Machine_available:
		a.Printf("%s is available (%s).\n", name, ui.OneLine(m.GetClass()))
	default:
		a.Printf("%s is %s.\n", name, phase)
	}
}

func (a *app) printQuarantine(m *berthv1.Machine) {
	failure, op := m.GetQuarantine(), m.GetOperation()
	a.Printf("  Failed   %s: %s\n", ui.OneLine(failure.GetStage()), ui.OneLine(failure.GetProblem().GetReason()))
	if op.GetProgress().GetDisksWritten() && len(op.GetDisks()) > 0 {
		a.Printf("  Disks    may have written to %s, and to no other disk\n", ui.OneLine(diskLabels(op)))
	} else if op.Destructive() && !op.GetProgress().GetDisksWritten() {
		a.Printf("  Disks    this operation wrote nothing\n")
	}
	if remedy := failure.GetProblem().GetRemedy(); remedy != "" {
		a.Printf("  Fix      %s\n", ui.OneLine(remedy))
	}
	a.Printf("  Next     berth machine retry %s", m.GetName())
	if op.GetProgress() != nil && op.GetKind() != berthv1.MachineOperation_verify {
		a.Printf("    berth machine console -recorded %s", m.GetName())
	}
	a.Printf("\n")
}
