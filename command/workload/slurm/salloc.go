package slurm

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/berthd/berth/internal/workload/slurm/stepd"
)

// salloc runs its command on the job's first node, as Slurm does with use_interactive_step.
func (c *invocation) salloc(ctx context.Context, args []string) error {
	r := &runRequest{request: newRequest(), pty: true, hasStep: true}
	command, err := c.parse(slices.Concat(r.request.options(c), harmless("wait-all-nodes= no-bell"), c.ignored("bell"),
		refused("no-shell I,immediate[=] K,kill-command[=] x11[=] get-user-env[=]")), args, false)
	switch {
	case err != nil:
		return err
	case c.inJob():
		return invalid("a job cannot allocate another; use srun or sbatch")
	case r.GetInput()+r.GetOutput()+r.GetError() != "":
		return invalid("--input, --output and --error are options of srun and sbatch")
	case len(command) > 0:
		r.Name = cmp.Or(r.GetName(), filepath.Base(command[0]))
	default: // the node or the image may lack the user's shell
		r.Name, command = cmp.Or(r.GetName(), "interactive"), []string{"/bin/sh", "-c", `[ -x "$SHELL" ] || SHELL=/bin/sh; exec "$SHELL"`}
	}
	var granted uint64
	if !r.quiet {
		r.granted = func(id uint64) { granted = id; fmt.Fprintf(c.Err, "salloc: Granted job allocation %d\n", id) }
	}
	err = c.runAttached(ctx, r, append([]string{stepd.BinDir + "/salloc"}, command...))
	if granted != 0 {
		fmt.Fprintf(c.Err, "salloc: Relinquishing job allocation %d\n", granted)
	}
	return err
}
