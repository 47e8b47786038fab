package command

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// vmPower returns stop, start and reboot.
func (a *app) vmPower() []*cobra.Command {
	commands := a.allocPower()
	for i, cmd := range commands {
		action := powerCommands[i].action
		cmd.Use = action + " VM"
		cmd.Long = strings.NewReplacer("until poweron", "until it is started", ", as a new allocation", "").Replace(cmd.Long)
		if grace := cmd.Flag("grace"); grace != nil {
			grace.Usage = "time that the guest has to shut down (default: the VM's own timeout)"
		}
		run := cmd.RunE
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			if err := a.preparePower(cmd.Context(), a.Client, a.vm, action); err != nil {
				return err
			}
			return run(cmd, args)
		}
		a.forVM(cmd)
	}
	return commands
}

// preparePower changes a declared power state, which would undo the action, and resumes a VM that is to be started.
func (a *app) preparePower(ctx context.Context, c *client.Client, vm *berthv1.VMInfo, action string) error {
	wanted := map[string]string{berthv1.PowerStop: berthv1.VMStopped, berthv1.PowerStart: berthv1.VMRunning}[action]
	if wanted != "" && vm.GetPower() != "" && vm.GetPower() != wanted {
		if _, err := c.VMs.EditVM(ctx, &berthv1.EditVMRequest{Name: vm.GetName(), Power: &wanted, AllowRestart: true}); err != nil {
			return err
		}
		a.Note("Changed the setting power of %s to %q. Applying its file changes it back.", vm.GetName(), wanted)
	}
	if action == berthv1.PowerStart && (vm.GetState() == berthv1.VMPaused || vm.GetState() == berthv1.VMSuspended) {
		_, err := c.Allocs.ControlAlloc(ctx, &berthv1.ControlAllocRequest{AllocId: vm.GetAllocId(), Task: vm.GetTask(), Action: "resume"})
		return err
	}
	return nil
}

func (a *app) vmSetLogin() *cobra.Command {
	var f loginFlags
	var saved []string
	cmd := a.vmLeaf("set-login VM USER", "Set a user's password or SSH keys in a VM", setLoginHelp,
		func(ctx context.Context, c *client.Client, vm *berthv1.VMInfo, args []string) error {
			if err := a.checkPlaced(vm); err != nil {
				return err
			}
			q := &berthv1.SetGuestLoginRequest{AllocId: vm.GetAllocId(), Task: vm.GetTask(), User: args[0]}
			for _, name := range saved {
				key, err := savedKey(ctx, c, name)
				if err != nil {
					return err
				}
				q.SshKeys = append(q.SshKeys, key)
			}
			return a.setLogin(ctx, &f, q)
		})
	cmd.Example = "  berth vm set-login -password db debian\n  berth vm set-login -ssh-key alice -replace-keys db debian"
	f.register(cmd)
	cmd.Flags().StringArrayVar(&saved, "ssh-key", nil, "`name` of a saved key to authorize; repeatable")
	return a.printsVM(cmd)
}

func (a *app) vmSnapshots() *cobra.Command {
	return a.Group("snapshot", "Manage snapshots of a VM", "", a.forVM(a.allocSnapshotCreate()), a.forVM(a.allocSnapshotList()),
		a.printsVM(a.forVM(a.allocSnapshotRevert())), a.printsVM(a.forVM(a.allocSnapshotDelete())))
}

func (a *app) vmMigrate() *cobra.Command {
	cmd := a.forVM(a.allocMigrate())
	cmd.Long = "If no node has capacity, the VM is not moved. After any failure before the switchover, the VM keeps running on its current node. " +
		"A stopped VM moves with its disks and stays stopped. Ctrl-C only stops watching."
	return cmd
}

func (a *app) vmDelete() *cobra.Command {
	var o cli.Output
	var yes, detach bool
	cmd := a.vmLeaf("delete VM", "Delete a VM",
		"Moves the VM's disks to the recycle bin with their snapshots, and releases its addresses. Attached volumes and backups remain. The VM of a job is deleted with its job.",
		func(ctx context.Context, c *client.Client, vm *berthv1.VMInfo, _ []string) error {
			remove, err := vmRemoval(ctx, c, vm)
			if err != nil {
				return err
			}
			if err := a.Confirm(yes, "Delete %s?", deletedWith(vm)); err != nil {
				return err
			}
			if err := remove(); err != nil {
				return err
			}
			verb := "Deleting"
			if !detach {
				if verb, err = "Deleted", a.awaitDeletion(ctx, c, vm); err != nil {
					return err
				}
			}
			return a.Show(&o, vm, func() error {
				undo := a.vmHint("recover", vm)
				if vm.GetKind() == "job" {
					undo = a.Qualify(vm.GetNamespace(), "berth recycle list")
				}
				a.Printf("%s %s. To get the disks back, run: %s\n", verb, deletedWith(vm), undo)
				return nil
			})
		})
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&detach, "detach", false, "do not wait for the VM")
	o.Register(cmd)
	return cmd
}

// vmRemoval returns the call that deletes a VM. The call fails for a resource that has changed meanwhile.
func vmRemoval(ctx context.Context, c *client.Client, vm *berthv1.VMInfo) (func() error, error) {
	if vm.GetKind() != "job" {
		r, err := c.Resources.GetResource(ctx, &berthv1.GetResourceRequest{Kind: vm.GetKind(), Namespace: vm.GetNamespace(), Name: vm.GetName()})
		return func() error {
			_, err := c.Resources.DeleteResource(ctx, &berthv1.DeleteResourceRequest{
				Kind: r.GetKind(), Namespace: r.GetNamespace(), Name: r.GetName(), Check: true, CheckRevision: r.GetSpecRevision(),
			})
			return err
		}, err
	}
	job, err := c.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Job: vm.GetJob()})
	if err == nil && (vm.GetName() != vm.GetJob() || len(job.GetGroups()) > 1) {
		err = problem.New(problem.Conflict, "", "job %q declares other workloads besides this VM", vm.GetJob()).
			WithRemedy("remove the VM from the job, or delete all of them with: %s -purge %s", problem.Command("berth job stop"), vm.GetJob())
	}
	return func() error {
		_, err := c.Jobs.StopJob(ctx, &berthv1.StopJobRequest{Job: vm.GetJob(), Purge: true})
		return err
	}, err
}

// deletedWith names a VM and the objects that its deletion includes.
func deletedWith(vm *berthv1.VMInfo) string {
	var parts []string
	if vm.GetKind() == "job" {
		parts = append(parts, "its job")
	}
	for _, d := range vm.GetDisks() {
		if d.GetVolume() == "" || vm.GetKind() != "job" && !d.GetAttached() {
			parts = append(parts, "disk "+d.GetName())
		}
	}
	if vm.GetKind() != "job" && vm.GetPublicAddress() != "" {
		parts = append(parts, "the address "+vm.GetPublicAddress())
	}
	return strings.TrimSuffix("VM "+vm.GetName()+" with "+strings.Join(parts, ", "), " with ")
}
