package command

import (
	"context"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/berthd/berth/command/near"
)

// runFunc is the body of a command.
type runFunc func(ctx context.Context, args []string) error

// leaf returns a runnable command. The words after the name in use declare its arguments: JOB is
// required, [JOB] is optional and ARG... is repeatable.
func (a *app) leaf(use, short, long string, do runFunc) *cobra.Command {
	return &cobra.Command{
		Use: use, Short: short, Long: long,
		DisableFlagsInUseLine: true,
		Args:                  checkArgs,
		RunE:                  func(cmd *cobra.Command, args []string) error { return do(cmd.Context(), args) },
		ValidArgsFunction:     cobra.NoFileCompletions,
	}
}

// group returns a command that only has subcommands. Without arguments, it prints its help.
func (a *app) group(use, short, long string, commands ...*cobra.Command) *cobra.Command {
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
			return unknownCommand(cmd, args[0])
		},
	}
	cmd.AddCommand(commands...)
	return cmd
}

func unknownCommand(parent *cobra.Command, typed string) error {
	var names []string
	for _, c := range parent.Commands() {
		if !c.Hidden {
			names = append(names, c.Name())
		}
	}
	if suggestion := near.Word(typed, names); suggestion != "" {
		return usageError(parent, "unknown command %q; did you mean %q?", typed, suggestion)
	}
	return usageError(parent, "unknown command %q; the commands are %s", typed, strings.Join(names, ", "))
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
			return usageError(cmd, "missing argument %s", strings.TrimSuffix(param, "..."))
		}
	}
	if len(args) > maxArgs {
		return usageError(cmd, "unexpected argument %q", args[maxArgs])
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

// listOf turns a status command, which lists all objects when it has no argument, into a list command.
func listOf(status *cobra.Command, short string) *cobra.Command {
	status.Use, status.Short, status.Long = "list", short, ""
	status.ValidArgsFunction = cobra.NoFileCompletions
	return status
}
