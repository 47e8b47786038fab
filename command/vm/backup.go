package vm

import (
	"cmp"
	"context"
	"slices"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/storage"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func vmBackups(a *cli.App) *cobra.Command {
	return a.Group("backup", "Manage backups of a VM", "Backups go to a backup_target resource, which an operator declares. They are incremental and encrypted.",
		byName.BackupCreate(a), byName.BackupList(a), byName.BackupVerify(a), byName.BackupRestore(a), vmBackupCancel(a), vmBackupDelete(a), vmBackupAttach(a), vmBackupSchedule(a))
}

// checkVMHasBackup returns an error if the command's VM is known to lack a backup. The restore reports other faults.
func checkVMHasBackup(ctx context.Context, a *cli.App, c *client.Client, ref *berthv1.BackupRef) error {
	if a.VM == nil {
		return nil
	}
	switch _, err := findBackup(ctx, c, ref); {
	case !problem.Is(err, problem.NotFound) || problem.From(err).Field != "id":
		return nil
	case ref.GetId() == "":
		return problem.New(problem.NotFound, "", "VM %s has no backups", a.VM.GetName()).WithRemedy("create one with: %s", Hint(a, "backup create", a.VM))
	}
	return problem.New(problem.NotFound, "", "VM %s has no backup %q", a.VM.GetName(), ref.GetId()).WithRemedy("see %s", Hint(a, "backup list", a.VM))
}

func vmBackupDelete(a *cli.App) *cobra.Command {
	var place string
	cmd := vmLeaf(a, "delete VM BACKUP...", "Permanently delete backups of a VM", storage.DeleteHelp+" For those of a deleted VM, use berth backup delete.",
		func(ctx context.Context, c *client.Client, vm *berthv1.VMInfo, ids []string) error {
			if err := checkPlaced(a, vm); err != nil {
				return err
			}
			r, err := c.Backups.ListBackups(ctx, &berthv1.BackupRef{AllocId: vm.GetAllocId(), Task: vm.GetTask(), Place: place})
			if err != nil {
				return err
			}
			var selected []*berthv1.StoredBackup
			for _, id := range slices.Compact(slices.Sorted(slices.Values(ids))) {
				b, err := deletableBackup(a, vm, r.GetBackups(), id)
				if err != nil {
					return err
				}
				selected = append(selected, &berthv1.StoredBackup{Kind: "vm", Namespace: vm.GetNamespace(), Name: vm.GetName(), Target: b.GetTarget(), SourceId: b.GetVmId(), Id: id})
			}
			return storage.DeleteBackups(ctx, a, c, selected)
		})
	registerTarget(cmd, &place)
	a.WithYes(cmd)
	return a.WithOutput(cmd)
}

// deletableBackup returns the backup with an ID, if it is the VM's own and is at a target.
func deletableBackup(a *cli.App, vm *berthv1.VMInfo, all []*berthv1.Backup, id string) (*berthv1.Backup, error) {
	switch i := slices.IndexFunc(all, func(b *berthv1.Backup) bool { return b.GetId() == id }); {
	case i < 0:
		return nil, problem.New(problem.NotFound, "", "VM %s has no backup %q", vm.GetName(), id).WithRemedy("see %s", Hint(a, "backup list", vm))
	case all[i].GetOtherVm() || all[i].GetForeign():
		return nil, problem.New(problem.Conflict, "", "backup %s belongs to another VM with the same name", id).
			WithRemedy("to delete it anyway, run %s %s", problem.Command("berth backup delete"), id)
	case all[i].GetTarget() == "":
		return nil, problem.New(problem.Unsupported, "", "backup %s is at a destination of the node, which Berth only reads", id).WithRemedy("ask an operator to delete its files")
	default:
		return all[i], nil
	}
}

func vmBackupAttach(a *cli.App) *cobra.Command {
	const disk = "recovery"
	var f vmWaitFlags
	ref := &berthv1.BackupRef{}
	cmd := vmLeaf(a, "attach VM DISK", "Attach a disk of a VM's backup read-only, to recover files",
		"The VM gets a copy of DISK, named \""+disk+"\". Remove it afterwards with berth vm disk remove.",
		func(ctx context.Context, c *client.Client, vm *berthv1.VMInfo, args []string) error {
			if err := checkPlaced(a, vm); err != nil {
				return err
			}
			if slices.ContainsFunc(vm.GetDisks(), func(d *berthv1.VMDiskInfo) bool { return d.GetName() == disk }) {
				return problem.New(problem.Exists, "", "VM %s already has a disk %q", vm.GetName(), disk).WithRemedy("remove it first with %s %s", Hint(a, "disk remove", vm), disk)
			}
			ref.AllocId, ref.Task, ref.Definition = vm.GetAllocId(), vm.GetTask(), true
			b, err := findBackup(ctx, c, ref)
			if err != nil {
				return err
			}
			at := slices.IndexFunc(b.Files(), func(d *berthv1.BackupDisk) bool { return d.GetName() == args[0] && d.GetRestore() != "" })
			if at < 0 {
				return problem.New(problem.NotFound, "DISK", "backup %s has no disk %q at a backup target", b.GetId(), args[0]).WithRemedy("see %s", Hint(a, "disk list", vm))
			}
			q := &berthv1.EditVMRequest{AddDisks: []*berthv1.VMDisk{{Name: disk, Restore: b.Files()[at].GetRestore(), BackupTarget: b.GetTarget(), ReadOnly: true}}}
			if err := editVM(ctx, a, c, vm, q, &f); err != nil {
				return err
			}
			a.Note("The guest sees disk %s of backup %s with the serial number %q. Remove it with: %s %s", args[0], b.GetId(), disk, Hint(a, "disk remove", vm), disk)
			return nil
		})
	registerBackupID(cmd, ref)
	registerTarget(cmd, &ref.Place)
	f.registerForEdit(a, cmd)
	return cmd
}

func vmBackupSchedule(a *cli.App) *cobra.Command {
	var cmd *cobra.Command
	given := &berthv1.BackupPolicy{}
	cmd = vmEdit(a, "schedule VM CRON|off|project", "Set when a VM is backed up, and how many backups are kept",
		"CRON is a cron expression in UTC. Settings without a flag keep their values. \"off\" opts out of the project's policy, and \"project\" returns to it.",
		func(q *berthv1.EditVMRequest, vm *berthv1.VMInfo, args []string) error {
			if args[0] == "project" {
				if q.Backup = (&berthv1.BackupPolicy{}); slices.ContainsFunc([]string{"target", "keep", "hourly", "daily", "weekly"}, cmd.Flags().Changed) {
					return cli.UsageError(cmd, "the project's policy takes no settings")
				}
				return nil
			}
			b := cmp.Or(proto.CloneOf(vm.GetBackup()), &berthv1.BackupPolicy{})
			if args[0] == "off" && vm.GetBackupOrigin() == "project" {
				b = &berthv1.BackupPolicy{Target: b.GetTarget()} // as the VM's own, the project's retention would delete earlier backups
			}
			if b.Schedule, b.Target = args[0], cmp.Or(given.GetTarget(), b.GetTarget()); args[0] == "off" {
				b.Schedule, b.Target = "", cmp.Or(b.GetTarget(), "default") // an empty message would remove the settings
			}
			for name, field := range map[string]*uint32{"keep": &b.Keep, "hourly": &b.Hourly, "daily": &b.Daily, "weekly": &b.Weekly} {
				if cmd.Flags().Changed(name) {
					*field, _ = cmd.Flags().GetUint32(name)
				}
			}
			q.Backup = b
			return nil
		})
	cmd.Example = "  berth vm backup schedule db '0 2 * * *'\n  berth vm backup schedule db '*/5 * * * *' -keep 12 -hourly 24 -daily 14"
	cmd.Flags().StringVar(&given.Target, "target", "", "backup_target `resource` (default: \"default\")")
	cmd.Flags().Uint32("keep", 0, "`number` of the newest backups to keep (default: 7)")
	for name, period := range map[string]string{"hourly": "hours", "daily": "days", "weekly": "weeks"} {
		cmd.Flags().Uint32(name, 0, "also keep the first backup of each of this `number` of "+period)
	}
	return cmd
}
