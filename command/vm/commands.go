package vm

import (
	"context"
	"io"
	"slices"
	"strings"

	"al.essio.dev/pkg/shellescape"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Commands returns `berth vm`.
func Commands(a *cli.App) *cobra.Command {
	cmd := a.Group("vm", "Manage VMs",
		"Start with `berth vm create NAME -image debian-13`, and log in with `berth ssh NAME`. The commands also apply to the VMs that jobs declare.",
		vmCreate(a), importCommand(a), vmList(a), vmStatus(a), ForVM(a, AllocConsole(a)), vmSetLogin(a),
		vmResize(a), vmSet(a), vmDisks(a), vmNICs(a), vmISO(a), vmSnapshots(a), vmBackups(a), vmMigrate(a), vmExport(a),
		vmClone(a), vmTemplates(a), vmDelete(a), vmRecover(a), vmKeys(a), vmSizes(a))
	cmd.AddCommand(vmPower(a)...)
	return cmd
}

// vmAction is the body of a command whose first argument names a VM. args has the other arguments.
type vmAction func(ctx context.Context, c *client.Client, vm *berthv1.VMInfo, args []string) error

// vmLeaf is like Leaf for a command whose first argument names a VM.
func vmLeaf(a *cli.App, use, short, long string, do vmAction) *cobra.Command {
	cmd := a.Leaf(use, short, long, func(ctx context.Context, args []string) error { return withVM(ctx, a, args, do) })
	cmd.ValidArgsFunction = completeVMs(a)
	return cmd
}

func withVM(ctx context.Context, a *cli.App, args []string, do vmAction) error {
	c, err := a.API()
	if err != nil {
		return err
	}
	if a.VM, err = GetVM(ctx, c, args[0]); err != nil {
		return err
	}
	return withoutField(do(ctx, c, a.VM, args[1:]), "alloc_id", "node_id", "action", "task", "name", "id", "user", a.VM.GetTask())
}

// GetVM returns the VM with a name.
func GetVM(ctx context.Context, c *client.Client, name string) (*berthv1.VMInfo, error) {
	vm, err := c.VMs.GetVM(ctx, &berthv1.GetVMRequest{Name: name})
	return vm, withoutField(err, "name") // the reason names the VM
}

// withoutField removes an error's location if it is one of these request fields, which mean nothing to the user.
func withoutField(err error, fields ...string) error {
	p := problem.From(err)
	if p == nil || p.Field == "" || !slices.Contains(fields, p.Field) {
		return err
	}
	general := *p
	general.Field = ""
	return &general
}

func completeVMs(a *cli.App) cobra.CompletionFunc {
	return a.Complete(func(ctx context.Context, c *client.Client, prefix string) (names []string, _ error) {
		r, err := c.VMs.ListVMs(ctx, &berthv1.ListVMsRequest{Prefix: prefix, PageSize: cli.CompleteCount, Stale: true})
		for _, vm := range r.GetVms() {
			names = append(names, vm.GetName()+"\t"+vm.GetState())
		}
		return names, err
	})
}

// ForVM turns a command for an allocation into one for a VM's name, without the flags in hidden. The command
// keeps its implementation, whose messages use named and hint.
func ForVM(a *cli.App, cmd *cobra.Command, hidden ...string) *cobra.Command {
	run, takesTask := cmd.RunE, strings.HasSuffix(cmd.Use, " [TASK]")
	cmd.Use = strings.NewReplacer("[ALLOC]", "VM", "ALLOC", "VM", " [TASK]", "").Replace(cmd.Use)
	cmd.Example = strings.NewReplacer("berth alloc", "berth vm", "8f3a", "db").Replace(cmd.Example)
	cmd.ValidArgsFunction = completeVMs(a)
	for _, name := range append(hidden, "task") {
		_ = cmd.Flags().MarkHidden(name) // some commands have no -task
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return withVM(cmd.Context(), a, args, func(_ context.Context, _ *client.Client, vm *berthv1.VMInfo, rest []string) error {
			if err := checkPlaced(a, vm); err != nil {
				return err
			}
			if takesTask {
				rest = append(rest, vm.GetTask())
			} else if task := cmd.Flag("task"); task != nil {
				_ = task.Value.Set(vm.GetTask()) // any string is valid
			}
			return run(cmd, append([]string{vm.GetAllocId()}, rest...))
		})
	}
	return cmd
}

// printsVM adds -json to a command of forVM that has no result of its own. It prints the VM.
func printsVM(a *cli.App, cmd *cobra.Command) *cobra.Command {
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !a.Structured() {
			return run(cmd, args)
		}
		out := a.Out
		a.Out = io.Discard
		err := run(cmd, args)
		if a.Out = out; err != nil {
			return err
		}
		return showResult(cmd.Context(), a, nil, nil)
	}
	return a.WithOutput(cmd)
}

// showResult is like Show, but a command of forVM prints the VM's current state in place of result.
func showResult(ctx context.Context, a *cli.App, result proto.Message, text func() error) (err error) {
	if a.VM != nil && a.Structured() {
		if result, err = GetVM(ctx, a.Client, a.VM.GetName()); err != nil {
			return err
		}
	}
	return a.Show(result, text)
}

// checkPlaced returns an error for a VM without an allocation.
func checkPlaced(a *cli.App, vm *berthv1.VMInfo) error {
	if vm.GetAllocId() != "" {
		return nil
	}
	p := problem.New(problem.Conflict, "", "VM %s is on no host (%s)", vm.GetName(), StateAndReason(vm))
	if vm.GetKind() == "job" && vm.GetState() == berthv1.VMStopped {
		return p.WithRemedy("start its job with: %s %s", problem.Command("berth job start"), vm.GetJob())
	}
	return p.WithRemedy("for details, run: %s", Hint(a, "status", vm))
}

// checkUnprotected refuses to replace the disks' content if the command's VM is a protected vm resource. The server
// would refuse only after the confirmation.
func checkUnprotected(a *cli.App, verb string) error {
	if a.VM.GetKind() != vmkind.VM.Name || !a.VM.GetProtected() {
		return nil
	}
	return problem.New(problem.Denied, "", "cannot %s VM %s: it is protected", verb, a.VM.GetName()).WithRemedy("remove protected = true first")
}

// StateAndReason formats the state of a VM, with its reason if it has one.
func StateAndReason(vm *berthv1.VMInfo) string {
	return strings.TrimSuffix(vm.GetState()+": "+ui.OneLine(vm.GetReason()), ": ")
}

// hint returns the command line that applies a verb of `berth alloc` to an allocation, or to the command's VM.
func hint(a *cli.App, verb, id string) string {
	if a.VM == nil {
		return "berth alloc " + verb + " " + id
	}
	return Hint(a, strings.Replace(verb, "poweroff", "stop", 1), a.VM)
}

// Hint returns the command line that applies a verb of `berth vm` to a VM.
func Hint(a *cli.App, verb string, vm *berthv1.VMInfo) string {
	return a.Qualify(vm.GetNamespace(), problem.Command("berth vm "+verb)) + " " + shellescape.Quote(vm.GetName())
}
