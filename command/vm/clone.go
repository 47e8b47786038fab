package vm

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/image"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/progress"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// latestBackup is the value of -backup that selects a VM's newest backup.
const latestBackup = "latest"

// createOnlyLevel is the feature level that introduced CaptureImagesRequest.create_only.
const createOnlyLevel = 5

// restoreFlags are the flags of a command that calls RestoreVM.
type restoreFlags struct {
	vmWaitFlags
	backup, place, pool string
	stopped             bool
}

func (f *restoreFlags) register(a *cli.App, cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.backup, "backup", "", "use the backup with this `ID`, or \""+latestBackup+"\"")
	registerTarget(cmd, &f.place)
	cmd.Flags().StringVar(&f.pool, "pool", "", "storage `pool` for the disks of the backup (default: their original pools)")
	cmd.Flags().BoolVar(&f.stopped, "stopped", false, "do not start the new VM")
	f.vmWaitFlags.register(a, cmd)
}

func (f *restoreFlags) check() error {
	if f.backup == "" && f.place+f.pool != "" {
		return problem.New(problem.Invalid, "", "-target and -pool apply only with -backup")
	}
	return nil
}

// id returns the prefix of the selected backup's ID, which is empty for the newest.
func (f *restoreFlags) id() string { return strings.TrimPrefix(f.backup, latestBackup) }

// followNewVM displays the progress of a call that creates a VM, and waits for the VM.
func followNewVM(ctx context.Context, a *cli.App, c *client.Client, w *vmWaitFlags, stream grpc.ServerStreamingClient[berthv1.CopyFrame], err error) error {
	f := progress.New(a)
	f.ListSteps = true
	if err := f.Follow(stream, err); err != nil {
		return err
	}
	a.Warn(f.Created.GetWarnings())
	return awaitNewVM(ctx, a, c, f.Created.GetName(), w, true)
}

func vmClone(a *cli.App) *cobra.Command {
	var f restoreFlags
	q := &berthv1.CloneVMRequest{}
	cmd := vmLeaf(a, "clone VM NAME", "Create a VM from a copy of another, or of its snapshot or backup",
		"Copies all disks at one instant, while the VM keeps running or stays stopped. The clone gets its own addresses and hostname. "+
			"Its UUID and cloud-init instance ID are new too, so the first-boot setup runs again. A warning lists the settings that are not copied.\n\n"+
			"Writable volumes, including attached ones, are cloned within their pools, so a clone in a local pool is created on its source's host. "+
			"Read-only volumes are shared. The public address, fixed addresses, snapshots and the settings protected and power are not copied. To copy a VM into "+
			"another pool, use -backup with -pool.\n\n"+
			"The clone of a job's VM is a job. Its disks become images named clone-NAME, which count against the quota until you delete them. Its "+
			"UEFI variables and TPM state are copied only from a state volume or a backup.",
		func(ctx context.Context, c *client.Client, vm *berthv1.VMInfo, args []string) error {
			if err := f.check(); err != nil {
				return err
			}
			if err := checkPlaced(a, vm); err != nil {
				return err
			}
			if vm.GetOrigin() != nil {
				a.Warn([]string{"an imported VM has no cloud-init seed, so the clone's guest keeps its hostname and any static address"})
			}
			if f.backup == "" {
				q.Name, q.NewName, q.Stopped = vm.GetName(), args[0], f.stopped
				stream, err := c.VMs.CloneVM(ctx, q)
				return followNewVM(ctx, a, c, &f.vmWaitFlags, stream, err)
			}
			if q.GetSnapshot() != "" || q.GetConsistent() {
				return problem.New(problem.Invalid, "-backup", "the flag excludes -snapshot and -consistent")
			}
			ref := &berthv1.BackupRef{AllocId: vm.GetAllocId(), Task: vm.GetTask(), Place: f.place, Id: f.id()}
			stream, err := c.VMs.RestoreVM(ctx, &berthv1.RestoreVMRequest{Name: args[0], Backup: ref, Pool: f.pool, Stopped: f.stopped})
			return followNewVM(ctx, a, c, &f.vmWaitFlags, stream, err)
		})
	cmd.Example = "  berth vm clone db db-test\n  berth vm clone db db-old -snapshot before-upgrade\n  berth vm clone db db-old -backup latest -stopped"
	cmd.Flags().StringVar(&q.Snapshot, "snapshot", "", "copy the VM as it was at this `snapshot`")
	cmd.Flags().BoolVar(&q.Consistent, "consistent", false, "freeze the guest's file systems through the guest agent while the copy starts")
	f.register(a, cmd)
	return cmd
}

func vmRecover(a *cli.App) *cobra.Command {
	var f restoreFlags
	var id string
	cmd := a.Remote("recover NAME", "Recover a deleted VM from the recycle bin or from a backup",
		"Recovers the VM that was last deleted under NAME. With -id, recovers that VM of berth recycle list as NAME; under a new name, it gets a new identity.\n"+
			"If the VM's host is lost, first delete the VM, and have an operator remove the host. For the VM of a job, use berth recycle restore or berth backup restore -job.\n\n"+
			"A VM that was stopped returns stopped. Under a new name, it loses its writable attached volumes. To rescue one disk of a VM that cannot "+
			"be recovered, use berth volume restore -force; that disk then leaves the VM.",
		func(ctx context.Context, c *client.Client, args []string) (err error) {
			if err := f.check(); err != nil {
				return err
			}
			if vm, err := GetVM(ctx, c, args[0]); err == nil && vm.GetKind() != "job" { // RestoreVM reports other faults
				return problem.New(problem.Exists, "", "VM %q already exists", args[0]).
					WithRemedy("delete it first, recover a deleted VM under another name with -id, or restore one of its own backups with: %s", Hint(a, "backup restore", vm))
			}
			q := &berthv1.RestoreVMRequest{Name: args[0], RecycledId: id, Pool: f.pool, Stopped: f.stopped}
			if f.backup != "" {
				if q.Backup, err = storedVMBackup(ctx, a, c, args[0], &f); err != nil {
					return err
				}
			}
			stream, err := c.VMs.RestoreVM(ctx, q)
			return followNewVM(ctx, a, c, &f.vmWaitFlags, stream, err)
		})
	cmd.Example = "  berth vm recover db\n  berth vm recover db-old -id 5f3a09c1\n  berth vm recover db -backup latest"
	cmd.Flags().StringVar(&id, "id", "", "recover the deleted VM with this `ID` in berth recycle list")
	f.register(a, cmd)
	return cmd
}

// storedVMBackup finds the selected backup among those of the VMs of the kind vm that have had a name.
func storedVMBackup(ctx context.Context, a *cli.App, c *client.Client, name string, f *restoreFlags) (*berthv1.BackupRef, error) {
	r, err := c.Backups.ListStoredBackups(ctx, &berthv1.ListStoredBackupsRequest{Target: strings.TrimPrefix(f.place, berthv1.TargetPlacePrefix), Namespace: c.Namespace()})
	if err != nil {
		return nil, err
	}
	a.Warn(r.GetWarnings())
	found := slices.DeleteFunc(r.GetBackups(), func(b *berthv1.StoredBackup) bool {
		return b.GetKind() != "vm" || b.GetForeign() || !strings.HasPrefix(b.GetName(), name+".vm[0]/") || f.id() != "" && b.GetId() != f.id()
	})
	list := problem.Command("berth backup list")
	if len(found) == 0 {
		return nil, problem.New(problem.NotFound, "-backup", "VM %q has no backup %q", name, f.backup).WithRemedy("see %s", list)
	}
	b := slices.MaxFunc(found, func(x, y *berthv1.StoredBackup) int {
		return x.GetCreateTime().AsTime().Compare(y.GetCreateTime().AsTime())
	})
	if slices.ContainsFunc(found, func(other *berthv1.StoredBackup) bool { return other.GetName() != b.GetName() }) {
		return nil, problem.New(problem.Conflict, "-backup", "several VMs named %q have backups", name).WithRemedy("choose an ID from %s", list)
	}
	if f.id() == "" {
		bin, _ := c.Recycle.ListRetainedDisks(ctx, &berthv1.ListRetainedDisksRequest{}) // a restore needs no permission to list
		if err := checkNotOfNamesake(b, name, bin.GetDisks()); err != nil {
			return nil, err
		}
		a.Note("Using backup %s of %s.", b.GetId(), cli.LocalTime(b.GetCreateTime()))
	}
	return &berthv1.BackupRef{Machine: b.GetNamespace() + "/" + b.GetName(), Place: berthv1.TargetPlacePrefix + b.GetTarget(), Id: b.GetId()}, nil
}

// checkNotOfNamesake refuses a backup that is older than a deleted VM with the name, and so belongs to an earlier VM.
func checkNotOfNamesake(b *berthv1.StoredBackup, name string, bin []*berthv1.RetainedDisk) error {
	for _, d := range bin {
		if d.GetVm() == name && d.GetCreateTime().AsTime().After(b.GetCreateTime().AsTime()) {
			return problem.New(problem.Conflict, "-backup", "the VM that was last named %q has no backup: the newest, of %s, belongs to an earlier VM", name, cli.LocalTime(b.GetCreateTime())).
				WithRemedy("omit -backup to recover it from the recycle bin, or select the earlier VM with -backup %s", b.GetId())
		}
	}
	return nil
}

func vmTemplates(a *cli.App) *cobra.Command {
	return a.Group("template", "Manage templates for new VMs",
		"A template is an image with a VM's disks, size and firmware. Use it with berth vm create -image. An operator shares it with berth image publish.",
		vmTemplateCreate(a), vmTemplateList(a), vmTemplateDelete(a))
}

func vmTemplateCreate(a *cli.App) *cobra.Command {
	var replace bool
	from := &berthv1.ExportAllocRequest{}
	cmd := byName.verb(a, "create", "NAME", "Create a template from a VM", "Copies all disks at one instant. Remove secrets from the guest first: every VM of the template gets them. The template omits the networks and the CPU model.", &from.Task,
		func(ctx context.Context, c *client.Client, args []string) error {
			from.AllocId = args[0]
			q := &berthv1.CaptureImagesRequest{
				Name: args[1], Namespace: c.Namespace(), Private: true, Template: true,
				Description: "template of " + cli.Named(a, args[0]), From: &berthv1.CaptureImagesRequest_Alloc{Alloc: from},
			}
			var err error
			if !replace {
				err = refuseExisting(ctx, c, q)
			}
			f := progress.New(a)
			if err == nil {
				err = f.Follow(c.Backups.CaptureImages(ctx, q))
			}
			if problem.Is(err, problem.Exists) {
				return problem.From(err).WithRemedy("choose another name, or supersede that image with -replace")
			} else if err != nil {
				return err
			}
			a.Warn(f.Warnings)
			return cli.ShowList(a, f.Images, func() {
				a.Suggestf(c.Namespace(), "Created template %s. Use it with: %s NAME -image %s\n", args[1], problem.Command("berth vm create"), args[1])
			})
		})
	registerCopyFlags(cmd, from)
	cmd.Flags().BoolVar(&replace, "replace", false, "if an image has the name, make the template its newest version")
	return a.WithOutput(cmd)
}

// refuseExisting makes q refuse the name of an existing image. Until all servers support that, it checks the name itself.
func refuseExisting(ctx context.Context, c *client.Client, q *berthv1.CaptureImagesRequest) error {
	version, err := c.Status.GetVersion(ctx, &berthv1.GetVersionRequest{})
	if err != nil {
		return err
	}
	if q.CreateOnly = version.GetClusterFeatureLevel() >= createOnlyLevel; q.GetCreateOnly() {
		return nil
	}
	images, err := cli.Collect(func(token string) ([]*berthv1.Image, string, error) {
		r, err := c.Images.ListImages(ctx, &berthv1.ListImagesRequest{Prefix: q.GetName(), PageToken: token})
		return r.GetImages(), r.GetNextPageToken(), err
	})
	if slices.ContainsFunc(images, func(i *berthv1.Image) bool { return i.GetName() == q.GetName() }) {
		return problem.New(problem.Exists, "name", "image %q already exists", q.GetName())
	}
	return err
}

func vmTemplateList(a *cli.App) *cobra.Command {
	return cli.List(a, "list", "List templates", "", func(ctx context.Context, c *client.Client, _ []string) ([]*berthv1.Image, error) {
		return listTemplates(ctx, c, "")
	}, func(list []*berthv1.Image) {
		cli.Table[*berthv1.Image]{
			Empty:   a.Suggestion(a.Client.Namespace(), "No templates found. Create one with: %s VM NAME", problem.Command("berth vm template create")),
			Columns: []ui.Column{{Title: "TEMPLATE"}, {Title: "SIZE"}, {Title: "DISKS", Right: true}, {Title: "CREATED", Drop: 2}, {Title: "OWNER", Drop: 1}},
			Row: func(i *berthv1.Image) []any {
				return []any{i.GetName(), formatVMSize(i.GetTemplate().GetCpus(), i.GetTemplate().GetMemoryMib(), 0), 1 + len(i.GetExtraDisks()), ui.Ago(i.GetImportTime()), image.Owner(i)}
			},
		}.Print(a, list)
	})
}

func vmTemplateDelete(a *cli.App) *cobra.Command {
	cmd := a.Remote("delete NAME", "Delete a template of the namespace", "Existing VMs are not affected. To delete a shared template, use berth image delete.",
		func(ctx context.Context, c *client.Client, args []string) error {
			list, err := listTemplates(ctx, c, args[0])
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(list, func(i *berthv1.Image) bool { return i.GetName() == args[0] && i.GetNamespace() == c.Namespace() }) {
				return problem.New(problem.NotFound, "", "namespace %q has no template %q", c.Namespace(), args[0]).WithRemedy("see %s", problem.Command("berth vm template list"))
			}
			r, err := c.Images.DeleteImage(ctx, &berthv1.DeleteImageRequest{Name: args[0], Private: true})
			if err != nil {
				return err
			}
			return a.Report(r, "Deleted template %s.", args[0])
		})
	return a.WithOutput(cmd)
}

func listTemplates(ctx context.Context, c *client.Client, prefix string) ([]*berthv1.Image, error) {
	return cli.Collect(func(token string) ([]*berthv1.Image, string, error) {
		r, err := c.Images.ListImages(ctx, &berthv1.ListImagesRequest{Prefix: prefix, PageToken: token})
		return slices.DeleteFunc(r.GetImages(), func(i *berthv1.Image) bool { return i.GetTemplate() == nil || !i.GetNewest() }), r.GetNextPageToken(), err
	})
}
