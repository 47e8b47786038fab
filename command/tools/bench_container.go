package tools

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/bench"
	"github.com/berthd/berth/command/internal/cli"
)

func benchContainer(a *cli.App) *cobra.Command {
	b := bench.Container{}
	cmd := benchOnHost(a, "container", "Benchmark container start time and agent memory",
		"Starts a server, an agent and a private containerd on this host. Measures the time from submitting a job until its container runs, and compares it with ctr run. The image is cached in both cases. Requires root.",
		10*time.Minute, func(ctx context.Context, h benchHost) (fmt.Stringer, error) {
			b.Dir, b.Timeout, b.Progress = h.dir, h.timeout, h.progress
			return b.Run(ctx)
		})
	cmd.Flags().StringVar(&b.Archive, "archive", "", "OCI archive `file` of an image that contains sleep")
	cmd.Flags().IntVar(&b.Starts, "starts", 21, "`number` of timed starts")
	cmd.Flags().IntVar(&b.Idle, "idle", 100, "`number` of idle containers for the memory measurement")
	return cmd
}
