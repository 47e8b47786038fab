package vm

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/command/storage"
	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// vmActions are the commands that call ControlAlloc.
var vmActions = []struct{ action, short, done string }{
	{"pause", "Pause a VM", "Paused %s. Resume with: berth alloc resume %s"},
	{"resume", "Resume a paused or suspended VM", "Resumed %s."},
	{"reset", "Hard-reset a VM", "Reset %s."},
	{"powerdown", "Send an ACPI power button event to a VM", "Sent a power button event to %s. The guest decides whether to shut down."},
	{"nmi", "Send a non-maskable interrupt to a VM, to trigger a crash dump", "Sent a non-maskable interrupt to %s."},
	{"suspend", "Suspend a VM to disk", "Suspended %s to disk. Resume with: berth alloc resume %s"},
	{"freeze", "Flush and freeze a guest's file systems", "Froze the file systems of %s. Thaw with: berth alloc thaw %s"},
	{"thaw", "Thaw a guest's frozen file systems", "Thawed the file systems of %s."},
}

// AllocControls returns the subcommands of `berth alloc` that control a running VM.
func AllocControls(a *cli.App) []*cobra.Command {
	commands := allocPower(a)
	for _, m := range vmActions {
		cmd := a.Remote(m.action+" ALLOC [TASK]", m.short, "TASK is optional if the group has one task.",
			func(ctx context.Context, c *client.Client, args []string) error {
				req := &berthv1.ControlAllocRequest{AllocId: args[0], Action: m.action}
				if len(args) > 1 {
					req.Task = args[1]
				}
				if _, err := c.Allocs.ControlAlloc(ctx, req); err != nil {
					return err
				}
				a.Printf("%s\n", strings.ReplaceAll(m.done, "%s", args[0]))
				return nil
			})
		cmd.ValidArgsFunction = a.CompleteAllocs
		commands = append(commands, cmd)
	}
	return commands
}

// AllocScreenshot returns `berth alloc screenshot`.
func AllocScreenshot(a *cli.App) *cobra.Command {
	var file string
	cmd := a.Remote("screenshot ALLOC [TASK]", "Save a screenshot of a VM's display",
		"Writes a PNG file. With -o -, writes the image to standard output.",
		func(ctx context.Context, c *client.Client, args []string) error {
			if file == "-" && a.Term.Out {
				return problem.New(problem.Invalid, "-o", "refusing to write an image to a terminal").WithRemedy("specify a file")
			}
			req := &berthv1.ScreenshotAllocRequest{AllocId: args[0]}
			if len(args) > 1 {
				req.Task = args[1]
			}
			r, err := c.Allocs.ScreenshotAlloc(ctx, req)
			if err != nil {
				return err
			}
			if file == "-" {
				_, err := a.Out.Write(r.GetPng())
				return err
			}
			if err := os.WriteFile(file, r.GetPng(), 0o644); err != nil {
				return problem.New(problem.Invalid, "-o", "%w", err)
			}
			a.Printf("Saved a screenshot of %s to %s (%s).\n", args[0], file, bytesize.Format(uint64(len(r.GetPng()))))
			return nil
		})
	cmd.Flags().StringVarP(&file, "output", "o", "screenshot.png", "`file` to write to")
	cmd.ValidArgsFunction = a.CompleteAllocs
	return cmd
}

// AllocSnapshots returns `berth alloc snapshot`.
func AllocSnapshots(a *cli.App) *cobra.Command {
	return a.Group("snapshot", "Manage snapshots of a VM's disks and memory", "",
		allocSnapshotCreate(a), allocSnapshotList(a), allocSnapshotRevert(a), allocSnapshotDelete(a))
}

func allocSnapshotCreate(a *cli.App) *cobra.Command {
	req := &berthv1.SnapshotAllocRequest{}
	cmd := a.Remote("create ALLOC NAME", "Create a snapshot of a VM",
		"The snapshot has all writable disks and volumes, the UEFI variables and the TPM state, at one instant. The VM keeps running. Without -consistent, the snapshot is crash-consistent.",
		func(ctx context.Context, c *client.Client, args []string) error {
			req.AllocId, req.Name = args[0], args[1]
			ctx, cancel := context.WithTimeout(ctx, storage.VolumeTimeout) // some pools copy each volume
			defer cancel()
			snapshot, err := c.Allocs.SnapshotAlloc(ctx, req)
			if err != nil {
				return err
			}
			a.Warn(snapshot.GetWarnings())
			return a.Report(snapshot, "Created snapshot %s of %s. Revert with: %s %s", snapshot.GetName(), cli.Named(a, args[0]), hint(a, "snapshot revert", args[0]), snapshot.GetName())
		})
	cli.RegisterTask(cmd, &req.Task, "the only task")
	cmd.Flags().StringVar(&req.Description, "description", "", "`text` that describes the snapshot")
	cmd.Flags().BoolVar(&req.Memory, "memory", false, "include memory, so that a revert resumes the VM instead of rebooting it")
	cmd.Flags().BoolVar(&req.Consistent, "consistent", false, "freeze the guest's file systems through the guest agent during the snapshot")
	cmd.ValidArgsFunction = a.CompleteAllocs
	return a.WithOutput(cmd)
}

func allocSnapshotList(a *cli.App) *cobra.Command {
	var task string
	cmd := cli.List(a, "list ALLOC", "List the snapshots of a VM", "",
		func(ctx context.Context, c *client.Client, args []string) ([]*berthv1.AllocSnapshot, error) {
			r, err := c.Allocs.ListAllocSnapshots(ctx, &berthv1.ListAllocSnapshotsRequest{AllocId: args[0], Task: task})
			return r.GetSnapshots(), err
		}, func(snapshots []*berthv1.AllocSnapshot) error { return printSnapshots(a, snapshots) })
	cli.RegisterTask(cmd, &task, "the only task")
	cmd.ValidArgsFunction = a.CompleteAllocs
	return cmd
}

func printSnapshots(a *cli.App, snapshots []*berthv1.AllocSnapshot) error {
	if len(snapshots) == 0 {
		a.Printf("No snapshots found. Create one with: %s NAME\n", hint(a, "snapshot create", "ALLOC"))
		return nil
	}
	t := ui.NewTable(ui.Column{Title: "SNAPSHOT"}, ui.Column{Title: "CREATED"}, ui.Column{Title: "SIZE", Right: true}, ui.Column{Title: "CONTENT", Drop: 2}, ui.Column{Title: "DESCRIPTION", Shrink: 8, Drop: 1})
	for _, s := range snapshots {
		content := "disks"
		if n := len(s.GetVolumes()); n > 0 {
			content += fmt.Sprintf(" (volumes: %d)", n)
		}
		if s.GetMemory() {
			content += ", memory"
		}
		if s.GetConsistent() {
			content += ", consistent"
		}
		if s.GetObstacle() != "" {
			a.Warn([]string{"cannot revert to snapshot " + s.GetName() + ": " + s.GetObstacle()})
		}
		t.Add(s.GetName(), ui.Ago(s.GetTime(), time.Now()), bytesize.Format(s.GetBytes()), content, ui.OneLine(s.GetDescription()))
	}
	return a.Table(t)
}

func allocSnapshotRevert(a *cli.App) *cobra.Command {
	var task string
	var yes, disksOnly bool
	cmd := a.Remote("revert ALLOC NAME", "Revert a VM to a snapshot",
		"Discards all data written since the snapshot. The VM resumes if the snapshot includes memory, and reboots otherwise. "+
			"A stopped VM stays off. A VM of the kind vm returns to the snapshot's size, disks, networks and firmware, and disks that were added since go to the recycle bin. "+
			"A job's VM keeps its settings and those disks. "+
			"Memory cannot be loaded after the VM's devices, vCPUs or memory size have changed; use -disks-only then.",
		func(ctx context.Context, c *client.Client, args []string) error {
			if err := checkUnprotected(a, "revert"); err != nil {
				return err
			}
			storage.WarnRevert(ctx, a, c, args[0], task, args[1], disksOnly)
			if err := a.Confirm(yes, "Discard all data that %s has written since snapshot %s?", cli.Named(a, args[0]), args[1]); err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(ctx, storage.VolumeTimeout) // some pools copy each volume
			defer cancel()
			if _, err := c.Allocs.RevertAlloc(ctx, &berthv1.RevertAllocRequest{AllocId: args[0], Task: task, Name: args[1], DisksOnly: disksOnly}); err != nil {
				return err
			}
			if err := awaitRevertedSettings(ctx, a, c); err != nil {
				return err
			}
			a.Printf("Reverted %s to snapshot %s.\n", cli.Named(a, args[0]), args[1])
			return nil
		})
	cmd.Flags().BoolVar(&disksOnly, "disks-only", false, "keep the VM's settings, and boot from the snapshot's disks even if the snapshot includes memory")
	cli.RegisterTask(cmd, &task, "the only task")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	cmd.ValidArgsFunction = a.CompleteAllocs
	return cmd
}

func allocSnapshotDelete(a *cli.App) *cobra.Command {
	var task string
	cmd := a.Remote("delete ALLOC NAME", "Delete a snapshot of a VM", "The VM is not affected.",
		func(ctx context.Context, c *client.Client, args []string) error {
			if _, err := c.Allocs.DeleteAllocSnapshot(ctx, &berthv1.DeleteAllocSnapshotRequest{AllocId: args[0], Task: task, Name: args[1]}); err != nil {
				return err
			}
			a.Printf("Deleted snapshot %s.\n", args[1])
			return nil
		})
	cli.RegisterTask(cmd, &task, "the only task")
	cmd.ValidArgsFunction = a.CompleteAllocs
	return cmd
}
