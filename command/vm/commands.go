package vm

import (
	"context"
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
		vmCreate(a), importCommand(a), vmList(a), vmStatus(a), byName.console(a), byName.setLogin(a),
		vmResize(a), vmSet(a), vmDisks(a), vmNICs(a), vmISO(a), byName.snapshots(a), vmBackups(a), byName.migrate(a), byName.export(a),
		vmClone(a), vmTemplates(a), vmDelete(a), vmRecover(a), vmKeys(a), vmSizes(a))
	cmd.AddCommand(byName.power(a)...)
	return cmd
}

// vmAction is the body of a command whose first argument names a VM. args has the other arguments.
type vmAction func(ctx context.Context, c *client.Client, vm *berthv1.VMInfo, args []string) error

// vmLeaf is like Remote for a command whose first argument names a VM.
func vmLeaf(a *cli.App, use, short, long string, do vmAction) *cobra.Command {
	cmd := a.Remote(use, short, long, func(ctx context.Context, c *client.Client, args []string) (err error) {
		if a.VM, err = GetVM(ctx, c, args[0]); err != nil {
			return err
		}
		return forUser(a.VM, do(ctx, c, a.VM, args[1:]))
	})
	cmd.ValidArgsFunction = completeVMs(a)
	return cmd
}

// OnPlaced calls do as a verb of `berth vm` would: only if the VM has an allocation, and with messages that name the VM.
func OnPlaced(a *cli.App, vm *berthv1.VMInfo, do func() error) error {
	a.VM = vm
	if err := checkPlaced(a, vm); err != nil {
		return err
	}
	return forUser(vm, do())
}

// forUser removes the location of an error about a request that a command has derived from a VM's name.
func forUser(vm *berthv1.VMInfo, err error) error {
	return withoutField(err, "alloc_id", "node_id", "action", "task", "name", "id", "user", vm.GetTask())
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

// showResult is like Show, but a verb of `berth vm` prints the VM's current state in place of result.
func showResult(ctx context.Context, a *cli.App, result proto.Message, text func()) (err error) {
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
