package command

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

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
	create := a.backupCommand(a.allocBackupCreate, "create SOURCE", "Back up a volume or a running VM",
		"A VM's backup has its own disks, but not its volumes. The backup block of the volume, or of the VM's group, sets the default target and the number of backups to keep.", a.backUpVolume)
	list := a.backupCommand(a.allocBackupList, "list [SOURCE]", "List the backups of a volume or a VM", "The volume or VM does not have to exist.", a.listVolumeBackups)
	verify := a.backupCommand(a.allocBackupVerify, "verify [SOURCE]", "Read a backup completely and check it", "", a.verifyVolumeBackup)
	restore = a.backupCommand(a.allocBackupRestore, "restore [SOURCE]", "Restore a volume or a VM from a backup",
		"A volume is restored as a new volume. A VM is restored as with `berth alloc backup restore`.",
		func(ctx context.Context, c *client.Client, ref *berthv1.VolumeRef, o *cli.Output) (err error) {
			if q.Spec.SizeMib, err = parseMiB("-size", size); err != nil {
				return err
			}
			q.Name, q.Node = cmp.Or(q.GetName(), ref.GetName()), restore.Flag("node").Value.String()
			return a.restoreVolume(ctx, c, ref, q, restore.Flags().Changed("encrypted"), o)
		})
	restore.Flags().StringVar(&q.Name, "to", "", "`name` of the new volume (default: the original name)")
	restore.Flags().StringVar(&q.Spec.Pool, "pool", "", "`pool` of the new volume (default: local)")
	restore.Flags().BoolVar(&q.Spec.Encrypted, "encrypted", false, "encrypt the new volume (default: as the original, if it still exists)")
	restore.Flags().StringVar(&size, "size", "", "`size` of the new volume (default: the original size)")
	return a.Group("backup", "Manage backups of volumes and VMs",
		"SOURCE is volume/NAME, or the allocation of a VM. Backups at a backup_target resource are incremental and encrypted.", create, list, verify, restore)
}

// The flags of the backup commands that apply only to volumes, and to both volumes and VMs.
var (
	volumeBackupFlags = []string{"to", "pool", "encrypted", "size"}
	sharedBackupFlags = []string{"target", "id", "node"}
)

// backupCommand extends a command for VMs to volumes.
func (a *app) backupCommand(forVM func(*cli.Output) *cobra.Command, use, short, long string, forVolume volumeAction) *cobra.Command {
	var o cli.Output
	cmd := forVM(&o)
	vm := cmd.RunE
	cmd.Use, cmd.Short, cmd.Long = use, short, strings.TrimSpace("SOURCE is volume/NAME, or the allocation of a VM. "+long)
	output := &cobra.Command{}
	new(cli.Output).Register(output)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		isVolume, misplaced := len(args) > 0 && strings.HasPrefix(args[0], volumePrefix), ""
		cmd.LocalNonPersistentFlags().VisitAll(func(f *pflag.Flag) {
			shared := slices.Contains(sharedBackupFlags, f.Name) && (f.Name != "node" || cmd.Name() == "restore") || output.Flags().Lookup(f.Name) != nil
			if f.Changed && !shared && slices.Contains(volumeBackupFlags, f.Name) != isVolume {
				misplaced = f.Name
			}
		})
		switch {
		case misplaced != "" && isVolume:
			return cli.UsageError(cmd, "-%s applies only to VMs", misplaced)
		case misplaced != "":
			return cli.UsageError(cmd, "-%s applies only to volumes", misplaced)
		case !isVolume:
			return vm(cmd, args)
		}
		c, err := a.API()
		if err != nil {
			return err
		}
		flag := func(name string) string { value, _ := cmd.Flags().GetString(name); return value }
		ref := &berthv1.VolumeRef{Name: strings.TrimPrefix(args[0], volumePrefix), Item: flag("id"), Target: flag("target")}
		return forVolume(cmd.Context(), c, ref, &o)
	}
	return cmd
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
		t := ui.NewTable(ui.Column{Title: "BACKUP"}, ui.Column{Title: "CREATED"}, ui.Column{Title: "SIZE", Right: true}, ui.Column{Title: "CONTENT"})
		for _, b := range r.GetBackups() {
			t.Add(b.GetId(), ui.Ago(b.GetCreateTime(), time.Now()), ui.Bytes(b.GetSizeMib()<<20), b.GetContent())
		}
		return a.Table(t)
	})
}

// findVolumeBackup returns the backup that ref selects, or the newest.
func findVolumeBackup(ctx context.Context, c *client.Client, ref *berthv1.VolumeRef) (*berthv1.VolumeBackup, error) {
	r, err := c.Volumes.ListVolumeBackups(ctx, &berthv1.VolumeRef{Name: ref.GetName(), Target: ref.GetTarget()})
	if err != nil {
		return nil, err
	}
	for _, b := range slices.Backward(r.GetBackups()) {
		if ref.GetItem() == "" || ref.GetItem() == b.GetId() {
			return b, nil
		}
	}
	return nil, problem.New(problem.NotFound, "id", "%s", strings.TrimSpace("volume "+ref.GetName()+" has no backup "+ref.GetItem())).
		WithRemedy("list the backups with %s volume/%s", problem.Command("berth backup list"), ref.GetName())
}

func (a *app) verifyVolumeBackup(ctx context.Context, c *client.Client, ref *berthv1.VolumeRef, o *cli.Output) error {
	b, err := findVolumeBackup(ctx, c, ref)
	if err != nil {
		return err
	}
	ref.Item = b.GetId()
	if b, err = c.Volumes.VerifyVolumeBackup(ctx, ref); err != nil {
		return err
	}
	return a.Show(o, b, func() error {
		a.Printf("Verified backup %s.\n", b.GetId())
		return nil
	})
}

func (a *app) restoreVolume(ctx context.Context, c *client.Client, ref *berthv1.VolumeRef, q *berthv1.CreateVolumeRequest, encryptionGiven bool, o *cli.Output) error {
	b, err := findVolumeBackup(ctx, c, ref)
	if err != nil {
		return err
	}
	q.Spec.Restore, q.Spec.SizeMib, q.Spec.Content = ref.GetName()+"@"+b.GetId(), cmp.Or(q.GetSpec().GetSizeMib(), b.GetSizeMib()), b.GetContent()
	original, _ := c.Volumes.GetVolume(ctx, &berthv1.GetVolumeRequest{Name: ref.GetName()}) // the volume may be gone
	ref.Target = cmp.Or(ref.GetTarget(), original.GetSpec().GetBackup().GetTarget())
	if !encryptionGiven {
		q.Spec.Encrypted = original.GetSpec().GetEncrypted()
	}
	if ref.GetTarget() != "" {
		q.Spec.Backup = &berthv1.BackupPolicy{Target: ref.GetTarget()}
	}
	v, err := c.Volumes.CreateVolume(ctx, q)
	if err != nil {
		return err
	}
	return a.Show(o, v, func() error {
		a.Printf("Restored backup %s as volume %s.\n", b.GetId(), v.GetName())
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
