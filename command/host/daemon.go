package host

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/config"
	"github.com/berthd/berth/command/daemon"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/problem"
)

// runDaemon runs a server, an agent or both until ctx is cancelled.
func runDaemon(ctx context.Context, a *cli.App, f *daemon.Flags) error {
	err := daemon.Run(ctx, daemon.Options{
		Load: func() (*config.Config, error) { return f.Load(a.Getenv) }, ConfigNames: f.Config,
		Dev: f.Dev, FakeHardware: f.FakeHardware, FakeNodes: f.FakeNodes, Version: a.BuildVersion(),
		Out: a.Out, Err: a.Err, Getenv: a.Getenv, PrintError: a.PrintError,
	})
	if cloned := (*daemon.ClonedError)(nil); errors.As(err, &cloned) {
		return &cli.ExitStatus{Code: cli.ExitCloned, Err: cloned.Err}
	}
	return err
}

func serverCommand(a *cli.App) *cobra.Command {
	f := &daemon.Flags{Role: "server"}
	cmd := a.Leaf("server", "",
		"Without a subcommand, runs a server in the foreground until SIGTERM or SIGINT. SIGHUP reloads the configuration and logs the changes.\n"+
			"First set the server up with berth cluster init or berth cluster join. Without them, it listens only on loopback, and needs -bootstrap-expect 1.",
		func(ctx context.Context, _ []string) error { return runDaemon(ctx, a, f) })
	f.Register(cmd, daemon.CommonFlags, daemon.ServerFlags)
	cmd.Annotations = map[string]string{cli.AnnotationDaemon: "yes"}
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			return cli.UnknownCommand(cmd, args[0])
		}
		return nil
	}
	return cmd
}

func agentCommand(a *cli.App) *cobra.Command {
	f := &daemon.Flags{Role: "agent"}
	cmd := a.Leaf("agent", "",
		"Runs an agent in the foreground until SIGTERM or SIGINT. Workloads keep running after the agent exits, and are recovered when it restarts with the same data directory. "+
			"SIGHUP reloads the configuration and logs the changes.\n"+
			"With -dev, runs a server and an agent in one process on loopback, with a temporary data directory. On exit, it stops all workloads and removes the directory.",
		func(ctx context.Context, _ []string) error { return runDaemon(ctx, a, f) })
	f.Register(cmd, daemon.CommonFlags, daemon.AgentFlags, daemon.ServerFlags[:5])
	cmd.Flags().StringVar(&f.FakeHardware, "fake-hardware", "", "simulate the CPUs and devices of a `profile`: h100, a100-pcie, a100-mig or sriov (requires -dev)")
	cmd.Flags().IntVar(&f.FakeNodes, "fake-nodes", 0, "`number` of nodes to simulate, at most 64 (default 1; requires -fake-hardware)")
	cmd.Flags().BoolVar(&f.Dev, "dev", false, "run a server and an agent in one process on loopback, for development")
	cmd.Annotations = map[string]string{cli.AnnotationDaemon: "yes"}
	return cmd
}

func configCommands(a *cli.App) *cobra.Command {
	validate := a.Leaf("validate [FILE...]", "Validate server and agent configuration files",
		"FILE is a file or a directory of *.hcl files (default "+config.DefaultDir+"). BERTH_* environment variables are applied as well.",
		func(_ context.Context, args []string) error {
			files, err := config.Files(args)
			if err != nil {
				return err
			}
			if len(files) == 0 {
				return problem.New(problem.NotFound, cmp.Or(strings.Join(args, ", "), config.DefaultDir), "no *.hcl files found").
					WithRemedy("specify a file or a directory")
			}
			cfg, err := config.Load(args, a.Getenv)
			if err != nil {
				return err
			}
			if err := cfg.Check(); err != nil {
				return err
			}
			a.Printf("%s: valid.\n", strings.Join(files, ", "))
			return nil
		})
	validate.ValidArgsFunction = nil
	return a.Group("config", "", "", validate)
}
