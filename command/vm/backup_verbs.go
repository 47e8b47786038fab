package vm

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/progress"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/command/storage"
	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// BackupCreate returns the verb create for the backups of a VM.
func (s Subject) BackupCreate(a *cli.App) *cobra.Command {
	req := &berthv1.BackupAllocRequest{}
	cmd := s.verb(a, "create", "", "Back up a VM",
		"All disks, including volumes, read-only and detached disks, are captured at the same instant. The backup also has the VM's definition, the snapshots of its own disks, its identity, UEFI variables and TPM state. The backup is incremental if the changes since the previous one are known, and full otherwise.", &req.Task,
		func(ctx context.Context, c *client.Client, args []string) error {
			req.AllocId = args[0]
			f := progress.New(a)
			if err := f.Follow(c.Backups.BackupAlloc(ctx, req)); err != nil {
				return err
			}
			for _, disk := range f.Backup.GetOmittedDisks() {
				a.Warn([]string{fmt.Sprintf("the backup does not include disk %q, which is a volume that its driver cannot read", disk)})
			}
			return a.Show(f.Backup, func() {
				kind := "incremental from " + f.Backup.GetParent()
				if f.Backup.GetParent() == "" {
					kind = "full: " + ui.OneLine(f.Backup.GetReason())
				}
				a.Printf("Created backup %s of %s (%s; %s).\n", f.Backup.GetId(), cli.Named(a, f.Backup.GetMachine()), bytesize.Format(backupBytes(f.Backup)), kind)
				if old := f.Backup.GetRemoved(); len(old) > 0 {
					a.Printf("Removed: %s.\n", strings.Join(old, ", "))
				}
			})
		})
	registerTarget(cmd, &req.Place)
	cmd.Flags().BoolVar(&req.Full, "full", false, "make a full backup even if an incremental one is possible")
	cmd.Flags().BoolVar(&req.Consistent, "consistent", false, "freeze the guest's file systems through the guest agent during the capture")
	cmd.Flags().BoolVar(&req.SkipSnapshots, "skip-snapshots", false, "omit the VM's snapshots")
	cmd.Flags().Uint32Var(&req.Keep, "keep", 0, "keep the newest `n` backups and the backups that they depend on, and delete this VM's others (default: keep all)")
	return a.WithOutput(cmd)
}

func backupBytes(b *berthv1.Backup) (bytes uint64) {
	for _, d := range b.Files() {
		bytes += d.GetSize()
	}
	return bytes
}

// registerRef adds the flags that select a set of backups. A VM's name leaves only their place open.
func (s Subject) registerRef(cmd *cobra.Command, ref *berthv1.BackupRef) {
	cmd.Flags().StringVar(&ref.Place, "place", "", "`directory or URL` in the node's agent.backups, for the backups of earlier releases (default: the target, and the first listed)")
	registerTarget(cmd, &ref.Place)
	if s == ByAlloc {
		cmd.Flags().StringVar(&ref.Node, "node", "", "`node` that can reach the destination (default: the allocation's node)")
		cmd.Flags().StringVar(&ref.Machine, "machine", "", "VM that was backed up, as `namespace/job.group[0]/task` (default: the allocation's VM)")
	}
}

// setSource sets ref's allocation from args. `berth backup` can select a VM by flags instead.
func setSource(ref *berthv1.BackupRef, args []string) error {
	if len(args) > 0 {
		ref.AllocId = args[0]
	} else if ref.GetNode() == "" && ref.GetMachine() == "" {
		return problem.New(problem.Invalid, "ALLOC", "missing argument").WithRemedy("specify an allocation, a VM with -machine, or a node with -node")
	}
	return nil
}

func registerBackupID(cmd *cobra.Command, ref *berthv1.BackupRef) {
	cmd.Flags().StringVar(&ref.Id, "id", "", "backup `ID` (default: the VM's own newest)")
}

// BackupList returns the verb list for the backups of a VM.
func (s Subject) BackupList(a *cli.App) *cobra.Command {
	ref := &berthv1.BackupRef{}
	cmd := s.verb(a, "list", "", "List the backups of a VM",
		"VMs that have had the same name differ in their VM ID. For those of a deleted VM, use berth backup list.", &ref.Task,
		func(ctx context.Context, c *client.Client, args []string) error {
			if err := setSource(ref, args); err != nil {
				return err
			}
			r, err := c.Backups.ListBackups(ctx, ref)
			if err != nil {
				return err
			}
			return cli.ShowList(a, r.GetBackups(), func() { printBackups(a, r.GetBackups()) })
		})
	s.registerRef(cmd, ref)
	return a.WithOutput(cmd)
}

func printBackups(a *cli.App, backups []*berthv1.Backup) {
	if len(backups) == 0 {
		create := "berth backup create ALLOC"
		if a.VM != nil {
			create = Hint(a, "backup create", a.VM)
		}
		a.Printf("No backups found. Create one with: %s\n", create)
		if a.VM != nil {
			a.Printf("For the backups of earlier VMs of this name, run: %s\n", a.Qualify(a.VM.GetNamespace(), problem.Command("berth backup list")))
		}
		return
	}
	cli.Table[*berthv1.Backup]{
		Columns: []ui.Column{{Title: "BACKUP"}, {Title: "CREATED"}, {Title: "SIZE", Right: true}, {Title: "KIND"}, {Title: "VM", Drop: 1},
			{Title: "VM ID", Drop: 2}, {Title: "NOTE", Drop: 3}},
		Row: func(b *berthv1.Backup) []any {
			kind := "full"
			switch {
			case b.GetBroken() != "":
				kind = "broken: " + ui.OneLine(b.GetBroken())
			case b.GetParent() != "":
				kind = "incremental"
			}
			return []any{b.GetId(), ui.Ago(b.GetTime()), bytesize.Format(backupBytes(b)), kind, cli.Named(a, b.GetMachine()), ui.ShortID(b.GetVmId()), backupNote(b)}
		},
	}.Print(a, backups)
}

// backupNote marks a backup that only shares the name of the VM in question, or is not at a target.
func backupNote(b *berthv1.Backup) string {
	switch {
	case b.GetForeign():
		return "other cluster or namespace"
	case b.GetOtherVm():
		return "other VM"
	case b.GetTarget() == "":
		return "node destination"
	}
	return ""
}

// BackupVerify returns the verb verify for the backups of a VM.
func (s Subject) BackupVerify(a *cli.App) *cobra.Command {
	ref := &berthv1.BackupRef{}
	cmd := s.verb(a, "verify", "", "Verify a backup against its checksums",
		"Also verifies the backups that it depends on.", &ref.Task,
		func(ctx context.Context, c *client.Client, args []string) error {
			if err := setSource(ref, args); err != nil {
				return err
			}
			f := progress.New(a)
			if err := f.Follow(c.Backups.VerifyBackup(ctx, ref)); err != nil {
				return err
			}
			return a.Show(f.Backup, func() {
				storage.PrintVerified(a, f.Backup.GetId(), "VM "+cli.Named(a, f.Backup.GetMachine()), f.Backup.GetVmId(), f.Backup.GetTime())
			})
		})
	s.registerRef(cmd, ref)
	registerBackupID(cmd, ref)
	return a.WithOutput(cmd)
}
