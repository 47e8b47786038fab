package network

import (
	"cmp"
	"context"
	"io"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *app) captureCommand() *cobra.Command {
	var req berthv1.CapturePacketsRequest
	var duration time.Duration
	cmd := a.Remote("capture ALLOC [FILE]", "Record an allocation's packets in pcap format",
		"Records what the allocation sends, and what its security groups let in, until a limit is reached or you press Ctrl-C. Without FILE, the packets go to standard output, as for `tcpdump -n -r -`.",
		func(ctx context.Context, c *client.Client, args []string) (err error) {
			toFile := len(args) > 1 && args[1] != "-"
			if !toFile && a.Term.Out {
				return problem.New(problem.Invalid, "FILE", "cannot write packets to a terminal").WithRemedy("name a file, or pipe the output to tcpdump -n -r -")
			}
			req.AllocId, req.Duration = args[0], durationpb.New(duration)
			out := &captureOutput{app: a}
			var failure error
			record := func(w io.Writer) error {
				out.w = w
				if failure = c.CapturePackets(ctx, &req, out); out.size == 0 {
					return failure
				}
				return nil // keep the packets that arrived before an interrupt or a failure
			}
			if !toFile {
				err = record(a.Out)
			} else if _, err = cli.SaveFile(ctx, args[1], record); err != nil && failure == nil {
				return problem.New(problem.Invalid, args[1], "cannot write the file: %w", ui.PathCause(err))
			} else if err == nil {
				a.Note("Wrote %s to %s.", bytesize.Format(out.size), args[1])
			}
			if ctx.Err() != nil {
				return err
			}
			return cmp.Or(failure, err)
		})
	cmd.Flags().StringVar(&req.Network, "network", "", "`name` of the network; the default is the allocation's first")
	cmd.Flags().Uint32VarP(&req.Count, "count", "c", 0, "stop after `n` packets; 0 sets no limit")
	cmd.Flags().Uint32Var(&req.SnapLength, "snap-length", 0, "keep the first `n` bytes of each packet; 0 keeps all")
	cmd.Flags().DurationVar(&duration, "duration", time.Hour, "stop after this `duration`, at most 1h")
	cmd.ValidArgsFunction = a.CompleteAllocs
	return cmd
}

// captureOutput counts the bytes of a capture, and announces its start.
type captureOutput struct {
	*app
	w    io.Writer
	size uint64
}

func (o *captureOutput) Write(data []byte) (int, error) {
	if o.size == 0 {
		o.Note("Capturing. Press Ctrl-C to stop.")
	}
	o.size += uint64(len(data))
	return o.w.Write(data)
}
