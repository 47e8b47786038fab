package command

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const volumePrefix = "volume/"

// volumeAction performs a backup command on a volume.
type volumeAction func(ctx context.Context, c *client.Client, ref *berthv1.VolumeRef, o *cli.Output) error

func (a *app) backupCommands() *cobra.Command {
	q := &berthv1.CreateVolumeRequest{Spec: &berthv1.VolumeSpec{}}
	var restore *cobra.Command
	var size string
	create := a.backupCommand(a.allocBackupCreate, "create SOURCE", "Back up a volume or a VM",
		"A VM's backup has all of its disks at one instant, including its volumes. The backup block of the volume, or of the VM's group, sets the default target and the number of backups to keep.", a.backUpVolume, nil)
	list := a.backupCommand(a.allocBackupList, "list [SOURCE]", "List the backups of a volume or a VM, or all backups at the targets",
		"A volume does not have to exist. For a deleted VM, omit SOURCE or use -machine. Without SOURCE, the list covers the selected namespace, or else all that you may read.", a.listVolumeBackups, a.listStoredBackups)
	verify := a.backupCommand(a.allocBackupVerify, "verify [SOURCE]", "Read a backup or a whole target completely and check it",
		"Without SOURCE, all data at the target is checked.", a.verifyVolumeBackup, a.verifyBackupTarget)
	restore = a.backupCommand(a.allocBackupRestore, "restore [SOURCE]", "Restore a volume or a VM from a backup",
		"A volume is restored as a new volume with the original's size, encryption and settings. If several volumes have had the name, -id must select the backup. With -id, SOURCE may be omitted for a volume. A VM restarts with the backup's disks, or is cloned with -job. With -disk, one of its disks becomes a new volume instead.",
		func(ctx context.Context, c *client.Client, ref *berthv1.VolumeRef, o *cli.Output) (err error) {
			if q.Spec.SizeMib, err = parseMiB("-size", size); err != nil {
				return err
			}
			q.Name, q.Node = cmp.Or(q.GetName(), ref.GetName()), restore.Flag("node").Value.String()
			return a.restoreVolume(ctx, c, ref, q, restore.Flags().Changed("encrypted"), o)
		}, nil)
	restore.Flags().StringVar(&q.Name, "to", "", "`name` of the new volume (default: the original name)")
	restore.Flags().StringVar(&q.Spec.Pool, "pool", "", "`pool` of the new volume (default: the original pool, or else local)")
	restore.Flags().BoolVar(&q.Spec.Encrypted, "encrypted", false, "encrypt the new volume (default: as the original)")
	restore.Flags().StringVar(&size, "size", "", "`size` of the new volume (default: the original size)")
	restore.Flags().String("disk", "", "restore only the VM's disk with this `name`, as the volume that -to names")
	return a.Group("backup", "Manage backups of volumes and VMs",
		"SOURCE is volume/NAME, or a VM's name or allocation. Backups at a backup_target resource are incremental and encrypted.", create, list, verify, restore, a.backupAdopt())
}

// The flags of the backup commands that apply only to volumes, and to both volumes and VMs.
var (
	volumeBackupFlags = []string{"to", "pool", "encrypted", "size"}
	sharedBackupFlags = []string{"target", "id", "node"}
)

// backupCommand extends a command for VMs to volumes and, unless forTarget is nil, to whole targets.
func (a *app) backupCommand(forVM func(*cli.Output) *cobra.Command, use, short, long string, forVolume volumeAction, forTarget targetAction) *cobra.Command {
	var o cli.Output
	cmd := forVM(&o)
	vm := cmd.RunE
	cmd.Use, cmd.Short, cmd.Long = use, short, strings.TrimSpace("SOURCE is volume/NAME, or a VM's name or allocation. "+long)
	output := &cobra.Command{}
	new(cli.Output).Register(output)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		changed := cmd.Flags().Changed
		if len(args) == 0 && changed("id") && !changed("machine") && !changed("place") {
			if args, err = a.findSource(cmd); err != nil {
				return err
			}
		}
		isVolume, misplaced := len(args) > 0 && strings.HasPrefix(args[0], volumePrefix), ""
		cmd.LocalNonPersistentFlags().VisitAll(func(f *pflag.Flag) {
			shared := slices.Contains(sharedBackupFlags, f.Name) && (f.Name != "node" || cmd.Name() == "restore") || output.Flags().Lookup(f.Name) != nil
			if changed("disk") && (f.Name == "to" || f.Name == "pool") {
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
			return a.orVMName(cmd, args, vm)
		}
		c, err := a.API()
		if err != nil {
			return err
		}
		flag := func(name string) string { value, _ := cmd.Flags().GetString(name); return value }
		if isTarget {
			return forTarget(cmd.Context(), c, flag("target"), &o)
		}
		ref := &berthv1.VolumeRef{Name: strings.TrimPrefix(args[0], volumePrefix), Item: flag("id"), Target: flag("target")}
		return forVolume(cmd.Context(), c, ref, &o)
	}
	return cmd
}

// orVMName runs a command whose argument is an allocation or the name of a VM. A restore overwrites disks, so
// the argument must be known to match only one of them.
func (a *app) orVMName(cmd *cobra.Command, args []string, run func(*cobra.Command, []string) error) error {
	c, err := a.API()
	if err != nil || len(args) == 0 {
		return run(cmd, args)
	}
	noMatch := func(err error) bool { return problem.Is(err, problem.NotFound) || problem.Is(err, problem.Denied) }
	vm, err := getVM(cmd.Context(), c, args[0])
	if noMatch(err) || problem.Is(err, problem.Unsupported) {
		return run(cmd, args)
	} else if err != nil {
		return err
	}
	task, _ := cmd.Flags().GetString("task")
	otherTask := task != "" && task != vm.GetTask()
	if len(args[0]) >= minIDPrefix {
		switch other, err := c.Allocs.GetAlloc(cmd.Context(), &berthv1.GetAllocRequest{AllocId: args[0]}); {
		case err == nil && other.GetId() == vm.GetAllocId():
			if otherTask {
				return run(cmd, args)
			}
		case err == nil || problem.Is(err, problem.Invalid): // one other allocation matches, or several
			return problem.New(problem.Invalid, "SOURCE", "%q matches both a VM and the ID of another allocation", args[0]).
				WithRemedy("use the allocation's whole ID, or %s", a.vmHint("backup "+cmd.Name(), vm))
		case !noMatch(err):
			return err
		}
	}
	if otherTask {
		return cli.UsageError(cmd, "VM %s is task %q, not %q", args[0], vm.GetTask(), task)
	}
	return a.forVM(&cobra.Command{RunE: run}).RunE(cmd, args)
}

func (a *app) backUpVolume(ctx context.Context, c *client.Client, ref *berthv1.VolumeRef, o *cli.Output) error {
	b, err := c.Volumes.BackupVolume(ctx, ref)
	if err != nil {
		return err
	}
	return a.Show(o, b, func() error {
		a.Printf("Created backup %s of volume %s (%s of new data).\n", b.GetId(), ref.GetName(), ui.Bytes(b.GetUploadedBytes()))
		return nil
	})
}

func (a *app) listVolumeBackups(ctx context.Context, c *client.Client, ref *berthv1.VolumeRef, o *cli.Output) error {
	r, err := c.Volumes.ListVolumeBackups(ctx, ref)
	if err != nil {
		return err
	}
	return cli.ShowList(a.App, o, r.GetBackups(), func() error {
		if len(r.GetBackups()) == 0 {
			a.Printf("No backups found. Create one with: berth backup create volume/%s\n", ref.GetName())
			return nil
		}
		t := ui.NewTable(ui.Column{Title: "BACKUP"}, ui.Column{Title: "CREATED"}, ui.Column{Title: "SIZE", Right: true}, ui.Column{Title: "CONTENT"},
			ui.Column{Title: "VOLUME ID"}, ui.Column{Title: "NOTES"})
		for _, b := range r.GetBackups() {
			notes := backupNotes(b.GetSettings().GetEncrypted(), b.GetDamaged())
			if b.GetVolume() != ref.GetName() {
				notes = append(notes, "named "+b.GetVolume())
			}
			t.Add(b.GetId(), ui.Ago(b.GetCreateTime(), time.Now()), ui.MiB(b.GetSizeMib()), b.GetContent(), cmp.Or(ui.ShortID(b.GetVolumeId()), "-"), cmp.Or(strings.Join(notes, ", "), "-"))
		}
		return a.Table(t)
	})
}

func (a *app) verifyVolumeBackup(ctx context.Context, c *client.Client, ref *berthv1.VolumeRef, o *cli.Output) error {
	b, err := c.Volumes.VerifyVolumeBackup(ctx, ref)
	if err != nil {
		return err
	}
	return a.Show(o, b, func() error {
		a.printVerified(b.GetId(), "volume "+b.GetVolume(), b.GetVolumeId(), b.GetCreateTime())
		return nil
	})
}

// printVerified names a backup's source, because several volumes or VMs may have had its name.
func (a *app) printVerified(id, source, sourceID string, created *timestamppb.Timestamp) {
	a.Printf("Verified backup %s. Source: %s (ID %s). Created: %s.\n", id, source, cmp.Or(ui.ShortID(sourceID), "unknown"), ui.Ago(created, time.Now()))
}

func (a *app) restoreVolume(ctx context.Context, c *client.Client, ref *berthv1.VolumeRef, q *berthv1.CreateVolumeRequest, encryptionGiven bool, o *cli.Output) error {
	listed, err := c.Volumes.ListVolumeBackups(ctx, &berthv1.VolumeRef{Name: ref.GetName(), Target: ref.GetTarget()})
	if err != nil {
		return err
	}
	recorded := true
	for _, b := range listed.GetBackups() {
		if strings.HasPrefix(b.GetId(), ref.GetItem()) {
			recorded = b.GetSettings() != nil
		}
	}
	q.Spec.Restore, q.RestoreSettings, q.Decrypt = strings.TrimSuffix(ref.GetName()+"@"+ref.GetItem(), "@"), true, encryptionGiven && !q.GetSpec().GetEncrypted()
	original, _ := c.Volumes.GetVolume(ctx, &berthv1.GetVolumeRequest{Name: ref.GetName()}) // the volume may be gone
	if !recorded && !encryptionGiven {
		q.Spec.Encrypted = original.GetSpec().GetEncrypted()
	}
	if target := cmp.Or(ref.GetTarget(), original.GetSpec().GetBackup().GetTarget()); target != "" {
		q.Spec.Backup = &berthv1.BackupPolicy{Target: target}
	}
	v, err := c.Volumes.CreateVolume(ctx, q)
	if err != nil {
		return err
	}
	_, id, _ := strings.Cut(v.GetSpec().GetRestore(), "@")
	encryption := "encrypted"
	if !v.GetSpec().GetEncrypted() {
		if encryption = "not encrypted"; !recorded && !encryptionGiven && original == nil {
			a.Warn([]string{"the backup does not record whether the original was encrypted; to encrypt the volume, purge it and restore again with -encrypted"})
		}
	}
	return a.Show(o, v, func() error {
		a.Printf("Restored backup %s as volume %s (%s, %s, in %s).\n", id, v.GetName(), ui.MiB(v.GetSpec().GetSizeMib()), encryption, volumePlace(v))
		return nil
	})
}

// targetFlag is -target, which selects a backup_target resource as the place of VM backups.
type targetFlag struct{ place *string }

func registerTarget(cmd *cobra.Command, place *string) {
	cmd.Flags().Var(targetFlag{place}, "target", "backup_target `resource` (default: the one in the backup block)")
}

func (f targetFlag) Type() string { return "string" }

func (f targetFlag) String() string {
	if f.place == nil {
		return ""
	}
	return strings.TrimPrefix(*f.place, berthv1.TargetPlacePrefix)
}

func (f targetFlag) Set(name string) error {
	*f.place = berthv1.TargetPlacePrefix + name
	return nil
}
