package alloc

import (
	"context"
	"path"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/command/workload/follow"
	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func allocLogs(a *cli.App) *cobra.Command {
	var req berthv1.LogsRequest
	var stderr bool
	var cmd *cobra.Command
	cmd = a.Remote("logs ALLOC [TASK]", "Print a task's output", "TASK is optional if the allocation has one task. By default, prints the last 10 KiB.",
		func(ctx context.Context, c *client.Client, args []string) error {
			req.AllocId, req.Stream = args[0], "stdout"
			if len(args) > 1 {
				req.Task = args[1]
			}
			if stderr {
				req.Stream = "stderr"
			}
			if req.TailLines < 0 || req.TailBytes < 0 {
				return problem.New(problem.Invalid, "-n, -c", "the number of lines or bytes must not be negative")
			}
			err := follow.ReadLogs(ctx, c, &req, cmd.Flags().Changed("tail") && req.TailLines == 0, func(f *berthv1.LogFrame) error {
				if f.GetNotice() != "" {
					a.Note("[%s]", ui.OneLine(f.GetNotice()))
				}
				_, err := a.Out.Write(f.GetData())
				return err
			})
			if ctx.Err() != nil && req.Follow {
				return nil // Ctrl-C is the normal way to stop following
			}
			return err
		})
	cmd.Flags().BoolVarP(&req.Follow, "follow", "f", false, "stream new output")
	cmd.Flags().Int64VarP(&req.TailLines, "lines", "n", 0, "start `n` lines before the end; 0 selects the default, the last 10 KiB")
	cmd.Flags().Int64Var(&req.TailLines, "tail", 0, "start `n` lines before the end; 0 prints no existing output")
	cmd.Flags().Int64VarP(&req.TailBytes, "bytes", "c", 0, "start `n` bytes before the end; 0 selects the default, the last 10 KiB")
	cmd.Flags().BoolVar(&req.FromStart, "all", false, "start at the oldest retained output")
	cmd.Flags().BoolVar(&stderr, "stderr", false, "print standard error instead of standard output")
	follow.RegisterLogTimes(cmd, &req)
	cli.RegisterTask(cmd, &req.Task, "the only task")
	cmd.ValidArgsFunction = a.CompleteAllocs
	return cmd
}

func allocFS(a *cli.App) *cobra.Command {
	var stat, follow bool
	cmd := a.Remote("fs ALLOC [PATH]", "List or print an allocation's files",
		"PATH is relative to the allocation's directory. Directories are listed and files are printed.",
		func(ctx context.Context, c *client.Client, args []string) (err error) {
			name := ""
			if len(args) > 1 {
				name = path.Clean("/" + args[1])[1:]
			}
			info := &berthv1.FileInfo{IsDir: true}
			if name != "" || stat {
				if info, err = c.Allocs.StatFile(ctx, &berthv1.StatFileRequest{AllocId: args[0], Path: name}); err != nil {
					return err
				}
			}
			switch {
			case stat:
				return a.Show(info, func() { printFiles(a, []*berthv1.FileInfo{info}) })
			case info.GetIsDir():
				r, err := c.Allocs.ListFiles(ctx, &berthv1.ListFilesRequest{AllocId: args[0], Path: name})
				if err != nil {
					return err
				}
				return cli.ShowList(a, r.GetFiles(), func() { printFiles(a, r.GetFiles()) })
			}
			err = c.ReadFile(ctx, &berthv1.ReadFileRequest{AllocId: args[0], Path: name, Follow: follow}, a.Out)
			if ctx.Err() != nil && follow {
				return nil
			}
			return err
		})
	cmd.Flags().BoolVar(&stat, "stat", false, "show the metadata of PATH instead of its content")
	cmd.Flags().BoolVarP(&follow, "follow", "f", false, "stream data that is appended to the file")
	cmd.ValidArgsFunction = a.CompleteAllocs
	return a.WithOutput(cmd)
}

func printFiles(a *cli.App, files []*berthv1.FileInfo) {
	cli.Table[*berthv1.FileInfo]{
		Empty:   "The directory is empty.",
		Columns: []ui.Column{{Title: "MODE", Drop: 2}, {Title: "SIZE", Right: true}, {Title: "MODIFIED", Drop: 1}, {Title: "NAME"}},
		Row: func(f *berthv1.FileInfo) []any {
			name := f.GetName()
			if f.GetIsDir() {
				name = strings.TrimSuffix(name, "/") + "/"
			}
			return []any{f.GetMode(), bytesize.Format(uint64(max(f.GetSize(), 0))), ui.Ago(f.GetModifyTime()), name}
		},
	}.Print(a, files)
}
