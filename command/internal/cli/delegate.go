package cli

import (
	"context"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/internal/lib/program"
	"github.com/berthd/berth/problem"
)

// Linked holds the commands that berthd or berth-tools implements, by their path below the root.
//
// All three programs build the same command tree. A command that the running program does not link is a stub with
// only a name and a summary. A command line that selects a stub is passed unchanged to the other program, which then
// parses the flags, prints the help or completes the arguments.
type Linked map[string]func(*App) *cobra.Command

// annotationProgram marks a stub. Its value is the program that has the command.
const annotationProgram = "program"

// Delegate returns the command at a path such as "job convert" if this program links it, or else a stub for p.
// The command's summary is short in both cases.
func (a *App) Delegate(p program.Name, path, short string) *cobra.Command {
	if build := a.Linked[path]; build != nil {
		cmd := build(a)
		cmd.Short = short
		return cmd
	}
	var stub *cobra.Command
	name := path[strings.LastIndexByte(path, ' ')+1:]
	stub = a.Leaf(name, short, "This command needs the program "+string(p)+", which is not installed.", func(_ context.Context, args []string) error {
		if slices.ContainsFunc(args, func(arg string) bool { return arg == "-h" || arg == "--help" }) {
			return stub.Help()
		}
		return Exec(p)
	})
	stub.Args, stub.DisableFlagParsing = cobra.ArbitraryArgs, true
	stub.Annotations = map[string]string{annotationProgram: string(p)}
	return stub
}

// ProgramOf returns the program that has a command, or "" if the command is not a stub.
func ProgramOf(cmd *cobra.Command) program.Name {
	return program.Name(cmd.Annotations[annotationProgram])
}

// Subject returns the command that normalized arguments run, ask help for or complete.
func Subject(root *cobra.Command, args []string) *cobra.Command {
	cmd := root
	for i := 0; i < len(args); i++ {
		switch arg := args[i]; {
		case arg == "help" || isCompletion(arg):
		case strings.HasPrefix(arg, "-"):
			name, _, _ := strings.Cut(strings.TrimLeft(arg, "-"), "=")
			if arg == "--" || ProgramOf(cmd) != "" && lookup(cmd, name) == nil {
				return cmd // a stub's flag may have a value that looks like a subcommand
			}
			if wantsValue(cmd, arg) {
				i++
			}
		case Child(cmd, arg) == nil:
			return cmd
		default:
			cmd = Child(cmd, arg)
		}
	}
	return cmd
}

// Exec replaces this process with p, which receives the same command line. It returns only if that fails.
func Exec(p program.Name) error {
	path, err := p.Find()
	if err != nil {
		return err
	}
	if isSelf(path) { // it would execute itself forever
		return problem.New(problem.Invalid, path, "the file is not the program %s, but a copy of another one or a link to it", p).
			WithRemedy("replace it with %s from the release archive", p)
	}
	return problem.New(problem.Invalid, path, "cannot execute the program: %w", syscall.Exec(path, os.Args, os.Environ()))
}

func isSelf(path string) bool {
	self, _ := os.Executable()
	own, ownErr := os.Stat(self)
	other, otherErr := os.Stat(path)
	return ownErr == nil && otherErr == nil && os.SameFile(own, other)
}
