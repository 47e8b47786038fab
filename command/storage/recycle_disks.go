package storage

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// restoreTimeout bounds a restore, which may copy disks between nodes.
const restoreTimeout = 24 * time.Hour

func printDisks(a *cli.App, disks []*berthv1.RetainedDisk) {
	cli.Table[*berthv1.RetainedDisk]{
		Columns: []ui.Column{{Title: "ID"}, {Title: "ITEM", Shrink: 12}, {Title: "DISK", Shrink: 8}, {Title: "NODE"},
			{Title: "SIZE", Right: true}, {Title: "KEPT UNTIL"}, {Title: "REASON", Shrink: 12}},
		Row: func(d *berthv1.RetainedDisk) []any {
			expiry := "no expiry"
			if d.GetExpireTime() != nil {
				expiry = cli.LocalTime(d.GetExpireTime())
			}
			reason := ui.OneLine(d.GetReason())
			if d.GetOrphaned() && d.GetCopiedTo() != "" {
				reason = "copied to " + ui.ShortID(d.GetCopiedTo()) + "; " + reason
			}
			return []any{ui.ShortID(d.GetId()), itemName(d), disksOf(d), cmp.Or(d.GetNodeName(), d.GetPool()), ui.MiB(bytesize.CeilMiB(d.GetBytes())), expiry, reason}
		},
	}.Print(a, disks)
}

// itemName returns the name under which the recycle bin lists an item.
func itemName(d *berthv1.RetainedDisk) string {
	if d.GetVm() != "" {
		return "vm/" + d.GetVm()
	}
	return d.Instance()
}

// itemID returns the ID of the only item with a name. It returns any other argument unchanged.
func itemID(ctx context.Context, c *client.Client, arg string) (string, error) {
	bin, _ := c.Recycle.ListRetainedDisks(ctx, &berthv1.ListRetainedDisksRequest{}) // an ID needs no permission to list
	var ids []string
	for _, d := range bin.GetDisks() {
		if itemName(d) == arg {
			ids = append(ids, d.GetId())
		}
	}
	if len(ids) > 1 {
		return "", problem.New(problem.Invalid, "ID", "the recycle bin has %d items named %s", len(ids), arg).WithRemedy("pass an ID from %s", problem.Command("berth recycle list"))
	}
	return append(ids, arg)[0], nil
}

// disksOf names the disks that an item holds.
func disksOf(d *berthv1.RetainedDisk) string {
	if d.GetVm() == "" {
		return cmp.Or(d.GetDisk(), "all")
	}
	return cmp.Or(strings.Join(d.GetVolumes(), " "), "none")
}

// describeItem names the item with an ID or prefix for a question. It returns id if the namespace has none.
func describeItem(ctx context.Context, c *client.Client, id string) (name, consequence string) {
	bin, _ := c.Recycle.ListRetainedDisks(ctx, &berthv1.ListRetainedDisksRequest{}) // the deletion needs no permission to list
	for _, d := range bin.GetDisks() {
		switch {
		case !strings.HasPrefix(d.GetId(), id):
		case d.GetVm() != "":
			return fmt.Sprintf("VM %s with its volumes (%s)", d.GetVm(), disksOf(d)), ""
		case d.GetVolume() != "":
			return "volume " + d.GetVolume(), ""
		case d.GetJob() != "":
			if isCurrent(ctx, c, d) {
				consequence = "The next start of " + d.Instance() + " will have empty disks. "
			}
			return fmt.Sprintf("the data of %s (%s)", d.Instance(), d.GetReason()), consequence
		}
	}
	return id, ""
}

// isCurrent reports whether the instance of an item would start with that item's data.
func isCurrent(ctx context.Context, c *client.Client, d *berthv1.RetainedDisk) bool {
	if d.GetDisk() != "" || d.GetCopiedTo() != "" || d.GetOrphaned() {
		return false
	}
	if d.GetExpireTime() == nil {
		return true
	}
	a, err := c.Allocs.GetAlloc(ctx, &berthv1.GetAllocRequest{AllocId: d.GetAllocId()})
	if err != nil || a.GetNextAlloc() != "" || a.GetCanary() {
		return false
	}
	job, err := c.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Job: d.GetJob()})
	return err == nil && !job.GetPurge() && job.KeepsDisks(d.GetGroup())
}

func restoreDisk(ctx context.Context, a *cli.App, c *client.Client, id, to string) error {
	ctx, cancel := context.WithTimeout(ctx, restoreTimeout)
	defer cancel()
	id, err := itemID(ctx, c, id)
	if err != nil {
		return err
	}
	warnReplacedByEntry(ctx, a, c, id, to)
	r, err := c.Recycle.RestoreRetainedDisk(ctx, &berthv1.RestoreRetainedDiskRequest{DiskId: id, AllocId: to})
	if problem.Is(err, problem.NotFound) {
		if ids, _ := DiskIDsOfJob(ctx, c, id); len(ids) > 0 { // otherwise return err unchanged
			return problem.New(problem.NotFound, id, "the job's disks are in the recycle bin, and must be restored by ID").
				WithRemedy("run the job again if it was purged, then run %s with an ID from %s", problem.Command("berth recycle restore"), problem.Command("berth recycle list"))
		}
	}
	if err != nil {
		return err
	}
	return a.Show(r, func() {
		if a.Warn(r.GetWarnings()); r.GetVm() != "" {
			a.Printf("Recovered VM %s.\n", r.GetVm())
			return
		}
		if r.GetVolume() != "" {
			a.Printf("Restored volume %s.\n", r.GetVolume())
			return
		}
		effect := "is restarting with it"
		if r.GetEvaluationId() == "" {
			effect = "uses it at its next start"
		}
		a.Printf("Restored %s: %s %s. The data it replaces goes to the recycle bin.\n", id, r.GetInstance(), effect)
	})
}

// DiskIDsOfJob returns the IDs of a job's retained disks.
func DiskIDsOfJob(ctx context.Context, c *client.Client, job string) (ids []string, err error) {
	bin, err := c.Recycle.ListRetainedDisks(ctx, &berthv1.ListRetainedDisksRequest{})
	for _, d := range bin.GetDisks() {
		if d.GetJob() == job && d.GetNamespace() == c.Namespace() {
			ids = append(ids, d.GetId())
		}
	}
	return ids, err
}

// deleteDisks deletes the retained disks of the purged job with the given name, or else the disk
// with that ID.
func deleteDisks(ctx context.Context, a *cli.App, c *client.Client, name string) error {
	ids, err := DiskIDsOfJob(ctx, c, name)
	if err != nil {
		return err
	}
	var consequence string
	if len(ids) == 0 {
		if name, err = itemID(ctx, c, name); err != nil {
			return err
		}
		ids = []string{name}
		name, consequence = describeItem(ctx, c, name)
	}
	if err := a.Confirm("%sPermanently delete %s from the recycle bin?", consequence, name); err != nil {
		return err
	}
	for _, id := range ids {
		if _, err := c.Recycle.DeleteRetainedDisk(ctx, &berthv1.DeleteRetainedDiskRequest{DiskId: id}); err != nil {
			return err
		}
		a.Printf("Deleting %s.\n", ui.ShortID(id))
	}
	return nil
}

// AllocStartEmpty returns `berth alloc start-empty`.
func AllocStartEmpty(a *cli.App) *cobra.Command {
	cmd := a.Remote("start-empty ALLOC", "Start an allocation without the disks it is waiting for",
		"Use this when the node that has the disks will not return soon. If it does return, the old disks go to the recycle bin. "+
			"If only the file of one disk was lost, that disk is created again and the others are kept.",
		func(ctx context.Context, c *client.Client, args []string) (err error) {
			WarnAllocDisks(ctx, a, c, args[0], "", "abandons")
			if err := a.Confirm("Start allocation %s with empty disks?", args[0]); err != nil {
				return err
			}
			if _, err = c.Recycle.StartEmpty(ctx, &berthv1.StartEmptyRequest{AllocId: args[0]}); err == nil {
				a.Printf("Starting %s with empty disks.\n", args[0])
			}
			return err
		})
	return a.WithYes(cmd)
}

// NoteKeptDisks tells the user what a stop does to disks that have the default retention.
func NoteKeptDisks(a *cli.App, job *berthv1.Job, purge bool) {
	for _, g := range job.GetGroups() {
		switch _, explicit := g.DiskRetention(); {
		case g.MetalTask() != nil:
			a.Printf("The machines of group %s are powered off, and keep their disks until you run: berth machine clean NAME\n", g.GetName())
		case explicit || !job.KeepsDisks(g.GetName()):
		case purge:
			a.Suggestf(job.GetNamespace(), "The disks of group %s go to the recycle bin. List them with: %s\n", g.GetName(), problem.Command("berth recycle list"))
		default:
			a.Printf("The disks of group %s are kept until the job is purged.\n", g.GetName())
		}
	}
}
