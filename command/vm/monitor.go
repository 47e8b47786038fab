package vm

import (
	"context"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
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

// allocControls returns the subcommands of `berth alloc` that control a running VM.
func allocControls(a *cli.App) []*cobra.Command {
	var commands []*cobra.Command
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

func allocScreenshot(a *cli.App) *cobra.Command {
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
