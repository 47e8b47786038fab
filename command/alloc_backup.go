package command

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *app) allocBackups() *cobra.Command {
	return a.group("backup", "Backups of a virtual machine's disks",
		"A backup lies in a place that the configuration of the machine's node names (agent.backups): a directory, or a web server. The first is full, the next ones have what has changed. "+
			"Where the machine is gone, -node names a node that reaches the place, and -machine the machine.",
		a.allocBackupCreate(), a.allocBackupList(), a.allocBackupVerify(), a.allocBackupRestore())
}

func (a *app) allocBackupCreate() *cobra.Command {
	var o output
	req := &berthv1.BackupAllocRequest{}
	cmd := a.leaf("create ALLOC", "Make a backup of a virtual machine's disks, while it runs",
		"All disks are copied as they are at one instant: what has changed since the last backup, or all where that is not known for sure.",
		func(ctx context.Context, args []string) error {
			c, err := a.api()
			if err != nil {
				return err
			}
			req.AllocId = args[0]
			f := a.newCopying(&o)
			if err := f.follow(c.Backups.BackupAlloc(ctx, req)); err != nil {
				return err
			}
			return a.show(&o, f.backup, func() error {
				kind := "what has changed since " + f.backup.GetParent()
				if f.backup.GetParent() == "" {
					kind = "full: " + ui.OneLine(f.backup.GetReason())
				}
				a.printf("Backup %s of %s is made (%s; %s).\n", f.backup.GetId(), f.backup.GetMachine(), ui.Bytes(backupBytes(f.backup)), kind)
				if old := f.backup.GetRemoved(); len(old) > 0 {
					a.printf("Removed: %s.\n", strings.Join(old, ", "))
				}
				return nil
			})
		})
	registerTask(cmd, &req.Task, "the only one")
	cmd.Flags().StringVar(&req.Place, "place", "", "`directory or URL`, one of those that the node is configured with (default its first)")
	cmd.Flags().BoolVar(&req.Full, "full", false, "copy all, even where it is known what has changed")
	cmd.Flags().BoolVar(&req.Consistent, "consistent", false, "have the guest's agent freeze the file systems for the instant")
	cmd.Flags().Uint32Var(&req.Keep, "keep", 0, "keep the newest `n`, and what they build on, and remove the others (default all)")
	o.register(cmd)
	cmd.ValidArgsFunction = a.completeAllocs
	return cmd
}

func backupBytes(b *berthv1.Backup) (bytes uint64) {
	for _, d := range b.GetDisks() {
		bytes += d.GetSize()
	}
	return bytes
}

// registerRef says which backups are meant, beside the allocation.
func registerRef(cmd *cobra.Command, ref *berthv1.BackupRef) {
	registerTask(cmd, &ref.Task, "the only one")
	cmd.Flags().StringVar(&ref.Place, "place", "", "`directory or URL`, one of those that the node is configured with (default its first)")
	cmd.Flags().StringVar(&ref.Node, "node", "", "`node` that reaches the place (default the allocation's)")
	cmd.Flags().StringVar(&ref.Machine, "machine", "", "`namespace/job.group[0]/task` that the backups are of (default the allocation's)")
}

func registerBackupID(cmd *cobra.Command, ref *berthv1.BackupRef) {
	cmd.Flags().StringVar(&ref.Id, "id", "", "`id` of the backup (default the newest)")
}

// backupsOf fills in the allocation, if one is named, and gives whom to ask for its backups.
func (a *app) backupsOf(ref *berthv1.BackupRef, args []string) (*client.Client, error) {
	if len(args) > 0 {
		ref.AllocId = args[0]
	} else if ref.GetNode() == "" {
		return nil, problem.New(problem.Invalid, "ALLOC", "is missing").WithRemedy("name an allocation, or a node with -node")
	}
	return a.api()
}

func (a *app) allocBackupList() *cobra.Command {
	var o output
	ref := &berthv1.BackupRef{}
	cmd := a.leaf("list [ALLOC]", "List the backups of a virtual machine, or of all in a place", "",
		func(ctx context.Context, args []string) error {
			c, err := a.backupsOf(ref, args)
			if err != nil {
				return err
			}
			r, err := c.Backups.ListBackups(ctx, ref)
			if err != nil {
				return err
			}
			return showList(a, &o, r.GetBackups(), func() error { return a.printBackups(r.GetBackups()) })
		})
	registerRef(cmd, ref)
	o.register(cmd)
	cmd.ValidArgsFunction = a.completeAllocs
	return cmd
}

func (a *app) printBackups(backups []*berthv1.Backup) error {
	if len(backups) == 0 {
		a.printf("There are no backups. berth alloc backup create makes one.\n")
		return nil
	}
	t := ui.NewTable(ui.Column{Title: "BACKUP"}, ui.Column{Title: "MADE"}, ui.Column{Title: "SIZE", Right: true}, ui.Column{Title: "KIND"}, ui.Column{Title: "MACHINE", Drop: 1})
	for _, b := range backups {
		kind := "full"
		switch {
		case b.GetBroken() != "":
			kind = "broken: " + ui.OneLine(b.GetBroken())
		case b.GetParent() != "":
			kind = "changes"
		}
		t.Add(b.GetId(), ui.Ago(b.GetTime(), time.Now()), ui.Bytes(backupBytes(b)), kind, b.GetMachine())
	}
	return a.table(t)
}

func (a *app) allocBackupVerify() *cobra.Command {
	var o output
	ref := &berthv1.BackupRef{}
	cmd := a.leaf("verify [ALLOC]", "Read a backup, and compare it with its sums",
		"Reads what it builds on too.",
		func(ctx context.Context, args []string) error {
			c, err := a.backupsOf(ref, args)
			if err != nil {
				return err
			}
			f := a.newCopying(&o)
			if err := f.follow(c.Backups.VerifyBackup(ctx, ref)); err != nil {
				return err
			}
			return a.show(&o, f.backup, func() error {
				a.printf("Backup %s is as it was written.\n", f.backup.GetId())
				return nil
			})
		})
	registerRef(cmd, ref)
	registerBackupID(cmd, ref)
	o.register(cmd)
	cmd.ValidArgsFunction = a.completeAllocs
	return cmd
}

func (a *app) allocBackupRestore() *cobra.Command {
	var o output
	var w watchFlags
	var job string
	var yes bool
	ref := &berthv1.BackupRef{}
	cmd := a.leaf("restore [ALLOC]", "Restore a VM's disks from a backup, or start a new VM from them",
		"Without -job, the VM restarts with the disks of the backup and loses its snapshots. Replaced persistent disks on the node go to the recycle bin. "+
			"Disks on shared storage and ephemeral disks are overwritten permanently.\nWith -job, a new VM starts, as with berth alloc clone.",
		func(ctx context.Context, args []string) error {
			c, err := a.backupsOf(ref, args)
			if err != nil {
				return err
			}
			if job != "" {
				from := &berthv1.CaptureImagesRequest{From: &berthv1.CaptureImagesRequest_Backup{Backup: ref}, Description: "disks of a backup"}
				return a.runClone(ctx, c, from, job, func(b *berthv1.Backup) (*berthv1.Job, string, string) { return b.GetJob(), b.GetGroup(), b.GetTask() }, &o, &w)
			}
			if ref.GetAllocId() == "" || ref.GetNode() != "" {
				return problem.New(problem.Invalid, "ALLOC", "a machine gets its disks from its own node").WithRemedy("name an allocation without -node, or a new job with -job")
			}
			a.warn(restoreWarnings(ctx, c, ref))
			if err := a.confirm(yes, "Replace the disks of %s with the backup, and delete its snapshots?", args[0]); err != nil {
				return err
			}
			f := a.newCopying(&o)
			err = f.follow(c.Backups.RestoreAlloc(ctx, &berthv1.RestoreAllocRequest{
				AllocId: ref.GetAllocId(), Task: ref.GetTask(), Place: ref.GetPlace(), Id: ref.GetId(), Machine: ref.GetMachine(),
			}))
			if err != nil {
				return err
			}
			return a.show(&o, f.backup, func() error {
				a.printf("Restarted %s with the disks of backup %s.\n", args[0], f.backup.GetId())
				return nil
			})
		})
	registerRef(cmd, ref)
	registerBackupID(cmd, ref)
	cmd.Flags().StringVar(&job, "job", "", "`name` of a new job for a new machine")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask before something is lost for good")
	w.register(cmd)
	o.register(cmd)
	cmd.ValidArgsFunction = a.completeAllocs
	return cmd
}
