package storage

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// DeleteHelp describes the commands that delete backups.
const DeleteHelp = "The other backups stay restorable, so data that they build on is freed only with the last of them."

// minSourcePrefix is the length of a source's ID in lists.
const minSourcePrefix = 8

// BackupDelete returns `berth backup delete`.
func BackupDelete(a *cli.App) *cobra.Command {
	var target, source string
	cmd := a.Remote("delete [BACKUP...]", "Permanently delete backups of a volume or a VM",
		"BACKUP is a whole ID from berth backup list. The volume or VM does not have to exist. "+DeleteHelp,
		func(ctx context.Context, c *client.Client, ids []string) error {
			r, err := c.Backups.ListStoredBackups(ctx, &berthv1.ListStoredBackupsRequest{Target: target, Namespace: c.Namespace()})
			if err != nil {
				return err
			}
			a.Warn(r.GetWarnings())
			selected, err := selectStored(r.GetBackups(), source, ids)
			if err != nil {
				return err
			}
			return DeleteBackups(ctx, a, c, selected)
		})
	cmd.Example = "  berth backup delete 5d41402a\n  berth backup delete -source 9b2e77d0"
	cmd.Flags().StringVar(&target, "target", "", "backup_target `resource` (default: the one that has the backups)")
	cmd.Flags().StringVar(&source, "source", "", "source `ID` of the volume or VM; without BACKUP, all of its backups are deleted")
	a.WithYes(cmd)
	return a.WithOutput(cmd)
}

// selectStored returns the backups that have one of ids, and whose source's ID starts with source. Either may be empty.
func selectStored(all []*berthv1.StoredBackup, source string, ids []string) ([]*berthv1.StoredBackup, error) {
	list := problem.Command("berth backup list")
	switch {
	case source == "" && len(ids) == 0:
		return nil, problem.New(problem.Invalid, "BACKUP", "missing argument").WithRemedy("choose backups from %s, or select all of a volume or VM with -source", list)
	case source != "" && len(source) < minSourcePrefix:
		return nil, problem.New(problem.Invalid, "-source", "the ID needs at least %d characters", minSourcePrefix)
	}
	selected := slices.DeleteFunc(slices.Clone(all), func(b *berthv1.StoredBackup) bool {
		return b.GetForeign() || b.GetKind() == "cluster" || !strings.HasPrefix(b.GetSourceId(), source) || len(ids) > 0 && !slices.Contains(ids, b.GetId())
	})
	for _, id := range ids {
		if !slices.ContainsFunc(selected, func(b *berthv1.StoredBackup) bool { return b.GetId() == id }) {
			return nil, problem.New(problem.NotFound, "BACKUP", "the namespace has no backup %q at a backup target", id).
				WithRemedy("see %s; the disks in a VM's backup are deleted with that backup", list)
		}
	}
	if len(selected) == 0 {
		return nil, problem.New(problem.NotFound, "-source", "no backup has the source ID %q", source).WithRemedy("see %s", list)
	}
	return selected, nil
}

// DeleteBackups asks for confirmation, and deletes backups of one volume or VM.
func DeleteBackups(ctx context.Context, a *cli.App, c *client.Client, backups []*berthv1.StoredBackup) error {
	last := backups[len(backups)-1]
	q := &berthv1.DeleteBackupsRequest{Namespace: last.GetNamespace(), Target: last.GetTarget(), SourceId: last.GetSourceId()}
	for _, b := range backups {
		if b.GetSourceId() != q.GetSourceId() || b.GetTarget() != q.GetTarget() || b.GetNamespace() != q.GetNamespace() {
			return problem.New(problem.Invalid, "BACKUP", "the backups are of several volumes or VMs, or at several targets").WithRemedy("select one with -source or -target")
		}
		q.Ids = append(q.Ids, b.GetId())
	}
	what, source := ui.Count(len(backups), "backup"), "volume "+last.GetName()
	if len(backups) == 1 {
		what = "backup " + last.GetId()
	}
	if last.GetKind() == "vm" {
		source = "VM " + cli.Named(a, last.GetName())
	}
	if err := a.Confirm("Permanently delete %s of %s (ID %s) from target %s?", what, source, ui.ShortID(last.GetSourceId()), last.GetTarget()); err != nil {
		return err
	}
	r, err := c.Backups.DeleteBackups(ctx, q)
	if err != nil {
		return err
	}
	return cli.ShowList(a, r.GetBackups(), func() { a.Printf("Deleted %s of %s.\n", what, source) })
}
