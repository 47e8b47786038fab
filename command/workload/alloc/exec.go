package alloc

import (
	"context"
	"io"
	"os"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ExecFlags are the flags of `alloc exec`.
type ExecFlags struct {
	Task, user       string
	interactive, tty bool
	TtyGiven         bool // -t or -t=false
	env, Command     []string
	debugImage       string
}

func allocExec(a *cli.App) *cobra.Command {
	var f ExecFlags
	var cmd *cobra.Command
	cmd = a.Remote("exec ALLOC COMMAND...", "Run a command inside a task",
		"All arguments after ALLOC and its flags form the command. Exits with the command's exit code, or 128+n if signal n killed it. "+
			"-i is on by default, and so is -t on a terminal. Disable them with -i=false and -t=false.",
		func(ctx context.Context, c *client.Client, args []string) error {
			f.TtyGiven = cmd.Flags().Changed("tty")
			f.Command = args[1:]
			return Exec(ctx, a, c, args[0], &f)
		})
	cmd.Annotations = map[string]string{cli.AnnotationStopAfter: "1"}
	cmd.Example = "  berth alloc exec 8f3a sh\n  berth alloc exec -task server 8f3a cat /etc/hostname\n  tar c . | berth alloc exec 8f3a tar x -C /local"
	f.Register(cmd)
	cmd.ValidArgsFunction = a.CompleteAllocs
	return cmd
}

// Register adds the flags to a command.
func (f *ExecFlags) Register(cmd *cobra.Command) {
	cli.RegisterTask(cmd, &f.Task, "the only task")
	cmd.Flags().BoolVarP(&f.interactive, "interactive", "i", true, "pass standard input to the command")
	cmd.Flags().BoolVarP(&f.tty, "tty", "t", false, "allocate a pseudo-terminal (default: true on a terminal)")
	cmd.Flags().StringVarP(&f.user, "user", "u", "", "run the command in a container as this `user` or user:group (default: the task's)")
	cmd.Flags().StringArrayVarP(&f.env, "env", "e", nil, "set an additional environment variable, as `NAME=value`; repeatable")
}

// Exec runs a command in a task of an allocation.
func Exec(ctx context.Context, a *cli.App, c *client.Client, allocID string, f *ExecFlags) error {
	if !f.TtyGiven {
		f.tty = a.Term.In && a.Term.Out && f.interactive
	}
	if f.tty && f.TtyGiven && !a.Term.In {
		return problem.New(problem.Invalid, "-t", "standard input is not a terminal").WithRemedy("omit -t")
	}
	start := &berthv1.ExecStart{AllocId: allocID, Task: f.Task, Command: f.Command, Tty: f.tty, User: f.user, Env: map[string]string{}}
	start.DebugImage, start.Tool = f.debugImage, f.debugImage != ""
	for _, pair := range f.env {
		name, value, ok := strings.Cut(pair, "=")
		if !ok || name == "" {
			return problem.New(problem.Invalid, "-env", "expected NAME=value, got %q", pair)
		}
		start.Env[name] = value
	}
	session := client.Exec{Start: start, Stdout: a.Out, Stderr: a.Err}
	if f.interactive {
		session.Stdin = a.In
	}
	if f.tty {
		postpone := postponeRawMode(a)
		restore, resize, err := a.RawTerminal(start)
		if err != nil {
			return err
		}
		if session.Resize = resize; f.debugImage != "" { // Ctrl-C must cancel the download
			session.Stdout = postpone()
		}
		defer restore()
	}
	exit, err := c.Exec(ctx, session)
	if err != nil {
		return err
	}
	switch {
	case exit.GetSignal() != 0:
		return &cli.ExitStatus{Code: 128 + int(exit.GetSignal())}
	case exit.GetCode() != 0:
		return &cli.ExitStatus{Code: int(exit.GetCode())}
	}
	return nil
}

// postponeRawMode returns a function that puts the terminal back in its current mode. The mode that the function
// replaces returns with the first write to its result, which is standard output.
func postponeRawMode(a *cli.App) func() io.Writer {
	in, _ := a.In.(*os.File)
	fd := int(in.Fd())
	before, _ := term.GetState(fd) // RawTerminal reports an error
	return func() io.Writer {
		raw, err := term.GetState(fd)
		if err != nil || term.Restore(fd, before) != nil {
			return a.Out
		}
		return &firstWrite{a.Out, sync.OnceFunc(func() { _ = term.Restore(fd, raw) })}
	}
}

type firstWrite struct {
	io.Writer
	once func()
}

func (w *firstWrite) Write(b []byte) (int, error) {
	w.once()
	return w.Writer.Write(b)
}
