package backup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/command/storage"
	"github.com/berthd/berth/command/vm"
	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// volumeAction performs a backup command on a volume.
type volumeAction func(ctx context.Context, a *cli.App, c *client.Client, ref *berthv1.VolumeRef) error

// Commands returns `berth backup`.
func Commands(a *cli.App) *cobra.Command {
	q := &berthv1.CreateVolumeRequest{Spec: &berthv1.VolumeSpec{}}
	var restore *cobra.Command
	var size string
	create := backupCommand(a, vm.ByAlloc.BackupCreate, "create SOURCE", "Back up a volume or a VM",
		"A VM's backup has all of its disks at one instant, including its volumes. The backup block of the volume, or of the VM's group, sets the default target and the number of backups to keep.", backUpVolume, nil)
	list := backupCommand(a, vm.ByAlloc.BackupList, "list [SOURCE]", "List the backups of a volume or a VM, or all backups at the targets",
		"A volume does not have to exist. For a deleted VM, omit SOURCE or use -machine. Without SOURCE, the list covers the selected namespace, or else all that you may read. "+
			"With SOURCE, it covers one target, by default that of the backup policy.", listVolumeBackups, storage.ListStoredBackups)
	verify := backupCommand(a, vm.ByAlloc.BackupVerify, "verify [SOURCE]", "Read a backup or a whole target completely and check it",
		"Without SOURCE, all data at the target is checked.", verifyVolumeBackup, storage.VerifyBackupTarget)
	restore = backupCommand(a, vm.ByAlloc.BackupRestore, "restore [SOURCE]", "Restore a volume or a VM from a backup",
		"A volume is restored as a new volume with the original's size, encryption and settings. A full filesystem may need a larger -size. The volume of a job's instance is restored to that instance, unless -to is given. If several volumes have had the name, -id must select the backup. With -id, SOURCE may be omitted for a volume. A VM restarts with the backup's disks, or is cloned with -job. "+
			"Its replaced local disks go to the recycle bin, but volumes and disks on shared storage are overwritten. If -job names the backup's own "+
			"job, the lost VM starts with its identity, and its missing volumes are created again; restore the job's other instances in place. With -disk, only that disk is overwritten, or becomes a new volume with -to.",
		func(ctx context.Context, a *cli.App, c *client.Client, ref *berthv1.VolumeRef) (err error) {
			if q.Spec.SizeMib, err = storage.ParseMiB("-size", size); err != nil {
				return err
			}
			q.Name, q.Node = cmp.Or(q.GetName(), ref.GetName()), restore.Flag("node").Value.String()
			return restoreVolume(ctx, a, c, ref, q, restore.Flags().Changed("encrypted"))
		}, nil)
	restore.Flags().StringVar(&q.Name, "to", "", "`name` of the new volume (default: the original name)")
	restore.Flags().StringVar(&q.Spec.Pool, "pool", "", "`pool` of the new volume (default: the original pool, or else local)")
	restore.Flags().BoolVar(&q.Spec.Encrypted, "encrypted", false, "encrypt the new volume (default: as the original)")
	restore.Flags().StringVar(&size, "size", "", "`size` of the new volume (default: the original size)")
	return a.Group("backup", "Manage backups of volumes and VMs",
		"SOURCE is volume/NAME, a VM's name, or the allocation of a VM or of a sticky disk. Backups at a backup_target resource are incremental and encrypted.", create, list, verify, restore, cancelCommand(a), storage.BackupDelete(a), storage.BackupAdopt(a))
}

// The flags of the backup commands that apply only to volumes, and to both volumes and VMs.
var (
	volumeBackupFlags = []string{"to", "pool", "encrypted", "size"}
	sharedBackupFlags = []string{"target", "id", "node", "json", "template", "yes"}
)

// backupCommand extends a command for VMs to volumes and, unless forTarget is nil, to whole targets.
func backupCommand(a *cli.App, forVM func(*cli.App) *cobra.Command, use, short, long string, forVolume volumeAction, forTarget storage.TargetAction) *cobra.Command {
	cmd := forVM(a)
	runForVM := cmd.RunE
	cmd.Use, cmd.Short, cmd.Long = use, short, strings.TrimSpace("SOURCE is volume/NAME, a VM's name, or the allocation of a VM or of a sticky disk. "+long)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		changed := cmd.Flags().Changed
		if len(args) == 0 && changed("id") && !changed("machine") && !changed("place") {
			if args, err = storage.FindSource(a, cmd); err != nil {
				return err
			}
		}
		isInstance := false
		if len(args) > 0 && !strings.HasPrefix(args[0], storage.VolumePrefix) && !changed("machine") && !changed("place") {
			if name := instanceVolume(a, cmd, args[0]); name != "" {
				args, isInstance = []string{storage.VolumePrefix + name}, true
			}
		}
		isVolume, misplaced := len(args) > 0 && strings.HasPrefix(args[0], storage.VolumePrefix), ""
		cmd.LocalNonPersistentFlags().VisitAll(func(f *pflag.Flag) {
			shared := slices.Contains(sharedBackupFlags, f.Name) && (f.Name != "node" || cmd.Name() == "restore")
			if f.Name == "task" && isInstance || changed("disk") && (f.Name == "to" || f.Name == "pool") {
				shared = true
			}
			if f.Changed && !shared && slices.Contains(volumeBackupFlags, f.Name) != isVolume {
				misplaced = f.Name
			}
		})
		isTarget := forTarget != nil && len(args) == 0 && !slices.ContainsFunc([]string{"machine", "place", "task", "id"}, changed) && (changed("target") || !changed("node"))
		switch {
		case misplaced != "" && isVolume:
			return cli.UsageError(cmd, "-%s applies only to VMs", misplaced)
		case misplaced != "":
			return cli.UsageError(cmd, "-%s applies only to volumes", misplaced)
		case !isVolume && !isTarget:
			return orVMName(a, cmd, args, runForVM)
		}
		c, err := a.API()
		if err != nil {
			return err
		}
		flag := func(name string) string { value, _ := cmd.Flags().GetString(name); return value }
		if isTarget {
			return forTarget(cmd.Context(), a, c, flag("target"))
		}
		ref := &berthv1.VolumeRef{Name: strings.TrimPrefix(args[0], storage.VolumePrefix), Item: flag("id"), Target: flag("target")}
		return forVolume(cmd.Context(), a, c, ref)
	}
	return cmd
}

// orVMName runs a command whose argument is an allocation or the name of a VM. A restore overwrites disks, so
// the argument must be known to match only one of them.
func orVMName(a *cli.App, cmd *cobra.Command, args []string, run func(*cobra.Command, []string) error) error {
	c, err := a.API()
	if err != nil || len(args) == 0 {
		return run(cmd, args)
	}
	noMatch := func(err error) bool { return problem.Is(err, problem.NotFound) || problem.Is(err, problem.Denied) }
	named, err := vm.GetVM(cmd.Context(), c, args[0])
	if noMatch(err) {
		return run(cmd, args)
	} else if err != nil {
		return err
	}
	task, _ := cmd.Flags().GetString("task")
	otherTask := task != "" && task != named.GetTask()
	if len(args[0]) >= cli.MinIDPrefix {
		switch other, err := c.Allocs.GetAlloc(cmd.Context(), &berthv1.GetAllocRequest{AllocId: args[0]}); {
		case err == nil && other.GetId() == named.GetAllocId():
			if otherTask {
				return run(cmd, args)
			}
		case err == nil || problem.Is(err, problem.Invalid): // one other allocation matches, or several
			return problem.New(problem.Invalid, "SOURCE", "%q matches both a VM and the ID of another allocation", args[0]).
				WithRemedy("use the allocation's whole ID, or %s", vm.Hint(a, "backup "+cmd.Name(), named))
		case !noMatch(err):
			return err
		}
	}
	if otherTask {
		return cli.UsageError(cmd, "VM %s is task %q, not %q", args[0], named.GetTask(), task)
	}
	_ = cmd.Flags().Set("task", named.GetTask()) // any string is valid
	return vm.OnPlaced(a, named, func() error { return run(cmd, []string{named.GetAllocId()}) })
}

func backUpVolume(ctx context.Context, a *cli.App, c *client.Client, ref *berthv1.VolumeRef) error {
	b, err := c.Volumes.BackupVolume(ctx, ref)
	if err != nil {
		return err
	}
	return a.Report(b, "Created backup %s of volume %s (%s of new data).", b.GetId(), ref.GetName(), bytesize.Format(b.GetUploadedBytes()))
}

func listVolumeBackups(ctx context.Context, a *cli.App, c *client.Client, ref *berthv1.VolumeRef) error {
	r, err := c.Volumes.ListVolumeBackups(ctx, ref)
	if err != nil {
		return err
	}
	return cli.Table[*berthv1.VolumeBackup]{
		Empty: fmt.Sprintf("No backups found. Create one with: berth backup create volume/%s", ref.GetName()),
		Columns: []ui.Column{{Title: "BACKUP"}, {Title: "CREATED"}, {Title: "SIZE", Right: true}, {Title: "CONTENT"},
			{Title: "VOLUME ID"}, {Title: "NOTES"}},
		Row: func(b *berthv1.VolumeBackup) []any {
			notes := storage.BackupNotes(b.GetSettings().GetEncrypted(), b.GetDamaged())
			if b.GetVolume() != ref.GetName() {
				notes = append(notes, "named "+b.GetVolume())
			}
			return []any{b.GetId(), ui.Ago(b.GetCreateTime()), ui.MiB(b.GetSizeMib()), b.GetContent(), cmp.Or(ui.ShortID(b.GetVolumeId()), "-"), cmp.Or(strings.Join(notes, ", "), "-")}
		},
	}.Show(a, r.GetBackups())
}

func verifyVolumeBackup(ctx context.Context, a *cli.App, c *client.Client, ref *berthv1.VolumeRef) error {
	b, err := c.Volumes.VerifyVolumeBackup(ctx, ref)
	if err != nil {
		return err
	}
	return a.Show(b, func() {
		storage.PrintVerified(a, b.GetId(), "volume "+b.GetVolume(), b.GetVolumeId(), b.GetCreateTime())
	})
}

// confirmInstanceRestore asks before a backup replaces an instance's volume. It refuses to choose the volume's latest
// backup if the VM has a newer one, which has no ID in the volume's record.
func confirmInstanceRestore(a *cli.App, v *berthv1.Volume, ref *berthv1.VolumeRef) error {
	i, last := v.GetState().GetInstance(), v.GetState().GetLastBackup()
	if last != nil && last.GetId() == "" && ref.GetItem() == "" {
		return problem.New(problem.Conflict, "", "the newest backup of volume %s is part of a backup of its VM", v.GetName()).
			WithRemedy("use berth backup restore %s, or choose an older backup of the volume with -id", i.GetJob())
	}
	return a.Confirm("Restart instance %d of %s.%s with the backup, and move its current disks to the recycle bin?", i.GetIndex(), i.GetJob(), i.GetGroup())
}

func restoreVolume(ctx context.Context, a *cli.App, c *client.Client, ref *berthv1.VolumeRef, q *berthv1.CreateVolumeRequest, encryptionGiven bool) error {
	listed, err := c.Volumes.ListVolumeBackups(ctx, &berthv1.VolumeRef{Name: ref.GetName(), Target: ref.GetTarget()})
	if err != nil {
		return err
	}
	var newest *berthv1.VolumeBackup
	for _, b := range listed.GetBackups() {
		if strings.HasPrefix(b.GetId(), ref.GetItem()) {
			newest = b
		}
	}
	recorded := newest == nil || newest.GetSettings() != nil
	q.Spec.Restore, q.RestoreSettings, q.Decrypt = strings.TrimSuffix(ref.GetName()+"@"+ref.GetItem(), "@"), true, encryptionGiven && !q.GetSpec().GetEncrypted()
	original, _ := c.Volumes.GetVolume(ctx, &berthv1.GetVolumeRequest{Name: ref.GetName()}) // the volume may be gone
	if id := newest.GetVolumeId(); original != nil && id != "" && id != original.GetState().GetId() {
		a.Warn([]string{fmt.Sprintf("backup %s of %s belongs to an earlier volume named %s, not to the current one", newest.GetId(), cli.LocalTime(newest.GetCreateTime()), ref.GetName())})
	}
	if !recorded && !encryptionGiven {
		q.Spec.Encrypted = original.GetSpec().GetEncrypted()
	}
	if target := ref.GetTarget(); target != "" {
		q.Spec.Backup = &berthv1.BackupPolicy{Target: target}
	}
	i := original.GetState().GetInstance()
	inPlace := i != nil && q.GetName() == ref.GetName()
	if inPlace {
		if err := confirmInstanceRestore(a, original, ref); err != nil {
			return err
		}
	}
	v, err := c.Volumes.CreateVolume(ctx, q)
	if err != nil {
		if inPlace && (ctx.Err() != nil || problem.Is(err, problem.Timeout) || problem.Is(err, problem.Unavailable)) {
			a.Warn([]string{"the instance is unchanged; if berth recycle list shows the unpacked backup, finish with berth recycle restore ID"})
		}
		return err
	}
	_, id, _ := strings.Cut(v.GetSpec().GetRestore(), "@")
	if v.GetState().GetInstance() != nil {
		if q.GetName() != ref.GetName() {
			return a.Report(v, "Restored backup %s to the recycle bin. Give it to its instance with: berth recycle restore %s", id, v.GetState().GetId())
		}
		r, err := c.Recycle.RestoreRetainedDisk(ctx, &berthv1.RestoreRetainedDiskRequest{DiskId: v.GetState().GetId()})
		if err != nil {
			a.Warn([]string{"the backup is in the recycle bin as " + v.GetState().GetId()})
			return err
		}
		return a.Report(v, "Restored backup %s as the disks of %s.", id, r.GetInstance())
	}
	encryption := "encrypted"
	if !v.GetSpec().GetEncrypted() {
		if encryption = "not encrypted"; !recorded && !encryptionGiven && original == nil {
			a.Warn([]string{"the backup does not record whether the original was encrypted; to encrypt the volume, purge it and restore again with -encrypted"})
		}
	}
	return a.Report(v, "Restored backup %s as volume %s (%s, %s, in %s).", id, v.GetName(), storage.VolumeSize(v), encryption, storage.VolumePlace(v))
}
