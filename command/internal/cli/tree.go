package cli

import (
	"context"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/near"
)

// runFunc is the body of a command.
type runFunc func(ctx context.Context, args []string) error

// Leaf returns a runnable command. The words after the name in use declare its arguments: JOB is
// required, [JOB] is optional and ARG... is repeatable.
func (a *App) Leaf(use, short, long string, do runFunc) *cobra.Command {
	return &cobra.Command{
		Use: use, Short: short, Long: long,
		DisableFlagsInUseLine: true,
		Args:                  checkArgs,
		RunE:                  func(cmd *cobra.Command, args []string) error { return do(cmd.Context(), args) },
		ValidArgsFunction:     cobra.NoFileCompletions,
	}
}

// RemoteFunc is the body of a command that calls the servers.
type RemoteFunc func(ctx context.Context, c *client.Client, args []string) error

// Remote is like Leaf for a command that calls the servers.
func (a *App) Remote(use, short, long string, do RemoteFunc) *cobra.Command {
	return a.Leaf(use, short, long, func(ctx context.Context, args []string) error {
		c, err := a.API()
		if err != nil {
			return err
		}
		return do(ctx, c, args)
	})
}

// Group returns a command that only has subcommands. Without arguments, it prints its help.
func (a *App) Group(use, short, long string, commands ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Use: use, Short: short, Long: long,
		DisableFlagsInUseLine: true,
		Args:                  cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case len(args) == 0:
				return cmd.Help()
			case args[0] == "help":
				return helpFor(cmd, args[1:])
			}
			return UnknownCommand(cmd, args[0])
		},
	}
	cmd.AddCommand(commands...)
	return cmd
}

// unknownSubcommand returns an error if -help follows a word that is no subcommand of a group.
func unknownSubcommand(cmd *cobra.Command) error {
	f := cmd.Flags()
	if !f.Changed("help") || !cmd.HasSubCommands() || cmd.Use != cmd.Name() || f.NArg() == 0 || f.Arg(0) == "help" || Child(cmd, f.Arg(0)) != nil {
		return nil
	}
	return UnknownCommand(cmd, f.Arg(0))
}

// UnknownCommand returns a usage error that suggests a subcommand of parent.
func UnknownCommand(parent *cobra.Command, typed string) error {
	var names []string
	for _, c := range parent.Commands() {
		if !c.Hidden {
			names = append(names, c.Name())
		}
	}
	if suggestion := near.Word(typed, names); suggestion != "" {
		return UsageError(parent, "unknown command %q; did you mean %q?", typed, suggestion)
	}
	return UsageError(parent, "unknown command %q; the commands are %s", typed, strings.Join(names, ", "))
}

// checkArgs validates the number of arguments against the command's use line.
func checkArgs(cmd *cobra.Command, args []string) error {
	_, rest, _ := strings.Cut(cmd.Use, " ")
	params := strings.Fields(rest)
	maxArgs := len(params)
	for i, param := range params {
		if strings.HasSuffix(strings.Trim(param, "[]"), "...") {
			maxArgs = max(len(args), i)
		}
		if !strings.HasPrefix(param, "[") && i >= len(args) {
			return UsageError(cmd, "missing argument %s", strings.TrimSuffix(param, "..."))
		}
	}
	if len(args) > maxArgs {
		return UsageError(cmd, "unexpected argument %q", args[maxArgs])
	}
	return nil
}

func nearestFlag(cmd *cobra.Command, typed string) string {
	var names []string
	visit := func(f *pflag.Flag) { names = append(names, f.Name) }
	cmd.Flags().VisitAll(visit)
	for c := cmd; c != nil; c = c.Parent() {
		c.PersistentFlags().VisitAll(visit)
	}
	return near.Word(typed, names)
}

// ListOf turns a status command, which lists all objects when it has no argument, into a list command.
func ListOf(status *cobra.Command, short string) *cobra.Command {
	status.Use, status.Short, status.Long = "list", short, ""
	status.ValidArgsFunction = cobra.NoFileCompletions
	return status
}

// AnnotationDaemon marks commands that run a daemon. `berth server` runs a daemon and also has
// subcommands.
const AnnotationDaemon = "daemon"

// AnnotationPlan marks `job plan`, which has its own exit code for errors.
const AnnotationPlan = "plan"
