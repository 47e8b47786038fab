package cli

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
)

// watchInterval is the time between two runs of a command with -watch.
const watchInterval = 2 * time.Second

// watchable lists the names of the commands that only read, and so can be repeated.
var watchable = []string{"list", "status", "queue", "explain", "ps", "top"}

// namespacedLists are the commands that list the objects of a namespace.
var namespacedLists = []string{
	"status", "ps", "top", "queue", "events", "job list", "job status", "job periodic list", "alloc list", "alloc status",
	"deployment list", "eval list", "service list", "var list", "volume list", "recycle list", "network list", "network status",
	"image list", "image search", "image check", "pack list", "peer service list", "replication list", "backup list", "vm list", "vm key list", "vm template list",
	"session list",
}

// AddAllNamespacesFlag adds -A to a command that lists namespaced objects.
func (a *App) AddAllNamespacesFlag(cmd *cobra.Command) {
	if !slices.Contains(namespacedLists, strings.TrimPrefix(cmd.CommandPath(), "berth ")) {
		return
	}
	all, run := cmd.Flags().BoolP("all-namespaces", "A", false, "list all namespaces that you may read"), cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case !*all:
		case len(args) > 0 && cmd.Name() != "search":
			return UsageError(cmd, "-A applies only to lists; omit %q, or select its namespace with -n", args[0])
		case cmd.Flags().Changed("namespace") && a.Flags.Namespace != "*":
			return UsageError(cmd, "-A and -namespace are mutually exclusive")
		default:
			a.Flags.Namespace = "*"
		}
		return run(cmd, args)
	}
}

// NamespaceColumn is a column for NamespaceCell. It is dropped if it is empty.
var NamespaceColumn = ui.Column{Title: "NAMESPACE", Drop: 1, Shrink: 9}

// NamespaceCell returns namespace if all namespaces are listed, and otherwise "".
func (a *App) NamespaceCell(namespace string) string {
	if a.AllNamespaces || a.Client != nil && a.Client.Namespace() == "*" {
		return namespace
	}
	return ""
}

// OnlyReads reports whether a command is a list or a status.
func OnlyReads(cmd *cobra.Command) bool {
	return slices.Contains(watchable, cmd.Name()) && cmd.Flags().Lookup("json") != nil
}

// AddWatchFlag adds -watch to a command that only reads.
func (a *App) AddWatchFlag(cmd *cobra.Command) {
	flags := cmd.Flags()
	if !OnlyReads(cmd) || flags.Lookup("watch") != nil || flags.ShorthandLookup("w") != nil {
		return
	}
	watch, run := flags.BoolP("watch", "w", false, "refresh the output every 2 s until Ctrl-C"), cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !*watch {
			return run(cmd, args)
		}
		for _, name := range []string{"monitor", "wait"} {
			if flags.Changed(name) {
				return UsageError(cmd, "-watch and -%s are mutually exclusive", name)
			}
		}
		isSet := func(name string) bool { f := flags.Lookup(name); return f != nil && f.Value.String() != f.DefValue }
		return a.Repeat(cmd.Context(), !isSet("json") && !isSet("template"), func() error { return run(cmd, args) })
	}
}

// Repeat runs a command until ctx is cancelled, and prints its output whenever that changes. Text
// is redrawn on a terminal. After the first run, an unreachable server is not fatal.
func (a *App) Repeat(ctx context.Context, text bool, run func() error) error {
	if a.Capture != nil { // the invocation that spans the contexts repeats
		return run()
	}
	out := a.Out
	defer func() { a.Out = out }()
	var shown []byte
	for first := true; ; first = false {
		var current bytes.Buffer
		a.Out = &current
		err := run()
		var exit *ExitStatus
		switch {
		case ctx.Err() != nil:
			return nil // Ctrl-C is the normal way to stop watching
		case !first && (problem.Is(err, problem.Unavailable) || problem.Is(err, problem.Timeout)):
			a.Note("Warning: %s; retrying.", ui.OneLine(problem.From(err).Reason))
		case err != nil && (!errors.As(err, &exit) || exit.Err != nil):
			return err
		case first || !bytes.Equal(current.Bytes(), shown):
			shown = current.Bytes()
			separator := ""
			if text && a.Term.Out {
				separator = "\x1b[H\x1b[2J"
			} else if text && !first {
				separator = "\n"
			}
			if _, err := out.Write(append([]byte(separator), shown...)); err != nil {
				return err
			}
		}
		if delay.Sleep(ctx, watchInterval) != nil {
			return nil
		}
	}
}
