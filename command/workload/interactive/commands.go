// Package interactive has the commands that work inside the cluster without a job spec: `berth shell`, `berth session`
// and `berth run -- COMMAND`. It also copies files to and from tasks.
package interactive

import (
	"context"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/problem"
)

// ShellCommand returns `berth shell`.
func ShellCommand(a *cli.App) *cobra.Command {
	var o options
	cmd := a.Leaf("shell [COMMAND...]", "Open a shell on the cluster, with GPUs if you need them",
		"Waits in the queue, then runs a shell or COMMAND on your terminal, and exits with its exit code. Without -image, it has the node's programs. "+
			"The resources are released when the shell exits, when you press Ctrl-C in the queue, or 30s after the connection is lost.\n"+
			"With -name, the session keeps running when you disconnect or press Ctrl-], and the same command attaches to it again. "+
			"`berth ssh`, `berth cp` and `berth port-forward` take its name. Every session stops after -idle-timeout, with a warning.\n"+
			"An image's ENTRYPOINT and CMD are not used. Without an image, the command runs as nobody in /local/work. "+
			"Attaching shows the last 16 KiB of output, and -upload then updates the session's files. "+
			"The client reconnects without losing output if the agent or a server restarts within 30s. "+
			"-upload also omits ignored files that git tracks. The command needs the capabilities submit and exec.", nil)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case o.detach && o.name == "":
			return cli.UsageError(cmd, "-detach needs -name")
		case o.upload && o.name != "" && len(args) > 0:
			return cli.UsageError(cmd, "the command of a named session starts before -upload could finish; omit the command, and run it in the shell")
		}
		o.command, o.terminal, o.prefix = args, a.Term.In && a.Term.Out, "shell"
		o.describes = len(args) > 0 || len(changed(cmd.LocalFlags(), "name", "detach", "upload")) > 0
		return o.run(cmd.Context(), a)
	}
	cmd.Annotations = map[string]string{cli.AnnotationStopAfter: "0"}
	cmd.Example = "  berth shell -gpus 1\n  berth shell -gpus 1 -image registry.example/torch:2 -volume datasets:/data -upload\n" +
		"  berth shell -name notebook -gpus 1 -image registry.example/torch:2 -detach -- jupyter lab"
	o.register(cmd.Flags())
	cmd.Flags().StringVar(&o.name, "name", "", "create a session with this `name` that survives disconnection, or attach to it")
	cmd.Flags().BoolVar(&o.detach, "detach", false, "with -name: return without attaching")
	cmd.Flags().DurationVar(&o.idleTimeout, "idle-timeout", defaultIdleTimeout, "stop after this `duration` without input or CPU use; 0 means never")
	return cmd
}

// ExtendRun adds the form `berth run -- COMMAND` to the command that submits a spec.
func ExtendRun(a *cli.App, cmd *cobra.Command) *cobra.Command {
	var o options
	specFlags, commandFlags := pflag.NewFlagSet("", pflag.ContinueOnError), pflag.NewFlagSet("", pflag.ContinueOnError)
	specFlags.AddFlagSet(cmd.Flags())
	o.register(commandFlags)
	commandFlags.StringArrayVar(&o.download, "download", nil, "when the command exits, copy this `path` to the working directory here; repeatable")
	commandFlags.VisitAll(func(f *pflag.Flag) { f.Usage = "with -- COMMAND: " + f.Usage })
	cmd.Flags().AddFlagSet(commandFlags)
	isCommand := func(args []string) bool {
		return len(changed(commandFlags)) > 0 || cmd.ArgsLenAtDash() == 0 && len(changed(specFlags)) == 0 && len(args) > 0 && (len(args) > 1 || !isSpec(args[0]))
	}
	validateSpec, runSpec := cmd.Args, cmd.RunE
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		switch {
		case !isCommand(args):
			return validateSpec(cmd, args)
		case cmd.ArgsLenAtDash() != 0 || len(args) == 0:
			return cli.UsageError(cmd, "-%s applies only to a command, which follows --, as in `berth run -gpus 1 -- python train.py`", changed(commandFlags)[0])
		case len(changed(specFlags)) > 0:
			return cli.UsageError(cmd, "-%s applies only to a job spec", changed(specFlags)[0])
		}
		return nil
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !isCommand(args) {
			return runSpec(cmd, args)
		}
		o.command, o.prefix = args, "run"
		return o.run(cmd.Context(), a)
	}
	cmd.Short = "Submit a job spec and watch it start, or run one command"
	cmd.Long += "\nWith `-- COMMAND` instead of FILE, waits in the queue, runs the command, streams its output and exits with its exit code. " +
		"Ctrl-C stops the command, and so does a connection that is lost for 30s. " +
		"-download also runs after a failure, and replaces local files of the same names. A relative path starts at the command's working directory."
	cmd.Example = "  berth run web.hcl\n  berth run -var version=1.4 -wait 5m web.hcl\n  berth run -follow report.hcl > report.txt\n" +
		"  berth run -gpus 1 -image registry.example/torch:2 -upload -download checkpoints -- python train.py"
	return cmd
}

// isSpec reports whether the only word after "--" is a job spec, as it always was in earlier releases.
func isSpec(word string) bool {
	if word == "-" || slices.Contains([]string{".hcl", ".json", ".yaml", ".yml"}, filepath.Ext(word)) {
		return true
	}
	info, err := os.Stat(word)
	return err == nil && !info.IsDir() && info.Mode()&0o111 == 0
}

// changed returns the names of the flags that were given, with exceptions.
func changed(flags *pflag.FlagSet, except ...string) (names []string) {
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Changed && !slices.Contains(except, f.Name) {
			names = append(names, f.Name)
		}
	})
	return names
}

// SessionCommands returns `berth session`.
func SessionCommands(a *cli.App) *cobra.Command {
	attach := a.Remote("attach NAME", "Attach to the terminal of a session", "Detaches any other client. Press Ctrl-] to detach from a named session.",
		func(ctx context.Context, c *client.Client, args []string) error {
			s, err := findSession(ctx, a, c, args[0])
			if err != nil {
				return err
			}
			return s.use(ctx, &options{terminal: a.Term.In && a.Term.Out})
		})
	stop := a.Remote("stop NAME", "Stop a session and release its resources", "Files outside volumes and shared directories are lost.",
		func(ctx context.Context, c *client.Client, args []string) error {
			s, err := findSession(ctx, a, c, args[0])
			if err == nil {
				err = s.stop(ctx)
			}
			if err == nil {
				a.Printf("Stopped session %s.\n", args[0])
			}
			return err
		})
	attach.ValidArgsFunction, stop.ValidArgsFunction = a.CompleteJobs, a.CompleteJobs
	return a.Group("session", "Manage interactive sessions", "`berth shell` creates a session. Each is a batch job of the same name.", listCommand(a), attach, stop)
}

func noSession(name string) error {
	return problem.New(problem.NotFound, name, "there is no session of this name").WithRemedy("list the sessions with: %s", problem.Command("berth session list"))
}
