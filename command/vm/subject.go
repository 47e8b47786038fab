package vm

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Subject is how the first argument of a verb names its VM. Each verb has one implementation for both.
type Subject int

const (
	// byName is a VM's name, as in `berth vm`.
	byName Subject = iota
	// ByAlloc is an allocation, as in `berth alloc` and `berth backup`.
	ByAlloc
)

// AllocCommands returns the subcommands of `berth alloc` that act on a VM.
func AllocCommands(a *cli.App) []*cobra.Command {
	s := ByAlloc
	commands := []*cobra.Command{s.migrate(a), s.console(a), s.setLogin(a), allocScreenshot(a), s.snapshots(a), s.export(a), allocClone(a)}
	return append(append(commands, s.power(a)...), allocControls(a)...)
}

// pick returns the text for the subject.
func (s Subject) pick(forName, forAlloc string) string {
	if s == byName {
		return forName
	}
	return forAlloc
}

// verb returns a command that acts on a VM's allocation. params declares the arguments after the VM. The first argument
// of do is the allocation's ID. task, unless it is nil, is set from the VM, or by the flag -task.
func (s Subject) verb(a *cli.App, name, params, short, long string, task *string, do cli.RemoteFunc) *cobra.Command {
	use := strings.TrimSpace(name + s.pick(" VM ", " ALLOC ") + params)
	if s == byName {
		return vmLeaf(a, use, short, long, func(ctx context.Context, c *client.Client, vm *berthv1.VMInfo, args []string) error {
			if err := checkPlaced(a, vm); err != nil {
				return err
			}
			if task != nil {
				*task = vm.GetTask()
			}
			return do(ctx, c, append([]string{vm.GetAllocId()}, args...))
		})
	}
	cmd := a.Remote(use, short, long, do)
	if task != nil {
		cli.RegisterTask(cmd, task, "the only task")
	}
	cmd.ValidArgsFunction = a.CompleteAllocs
	return cmd
}

// printsVM adds the output flags to a verb of `berth vm` that has no result of its own. See report.
func (s Subject) printsVM(a *cli.App, cmd *cobra.Command) *cobra.Command {
	if s == byName {
		a.WithOutput(cmd)
	}
	return cmd
}

// report prints a line, or the VM's current state if the output is structured.
func report(ctx context.Context, a *cli.App, format string, args ...any) error {
	return showResult(ctx, a, nil, func() {
		a.Printf(format+"\n", args...)
	})
}
