package slurm

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/workload/slurm"
	"github.com/berthd/berth/problem"
)

func linkCommand(a *cli.App) *cobra.Command {
	cmd := a.Leaf("link DIR", "Create links named sbatch, srun and so on in a directory",
		"Each link runs the command of that name. Nothing is created if another program with one of the names is in DIR or in PATH, "+
			"so the links never replace or hide those of a real Slurm. Delete the links to undo this.",
		func(_ context.Context, args []string) error {
			self, err := os.Executable()
			if err != nil {
				return err
			}
			if err := createLinks(self, args[0], filepath.SplitList(a.Getenv("PATH"))); err != nil {
				return err
			}
			fmt.Fprintf(a.Out, "Linked the Slurm commands in %s.\n", args[0])
			return nil
		})
	cmd.Example = "  berth slurm link /usr/local/bin"
	return cmd
}

// Args returns the arguments of a command line. If the program was started through a link, they select its command.
func Args(line []string) []string {
	if name := filepath.Base(line[0]); slices.Contains(slurm.Commands, name) {
		return append([]string{"slurm", name}, line[1:]...)
	}
	return line[1:]
}

// createLinks links every command in dir to the executable self, unless dir or path has another program of that name.
func createLinks(self, dir string, path []string) error {
	own, err := os.Stat(self)
	if err != nil {
		return err
	}
	for _, name := range slurm.Commands {
		for _, entry := range append([]string{dir}, path...) {
			file := filepath.Join(entry, name)
			_, err := os.Lstat(file)
			if other, _ := os.Stat(file); err == nil && !os.SameFile(own, other) {
				return problem.New(problem.Exists, file, "another %s is installed", name).WithRemedy("use berth slurm %s, or remove that program first", name)
			}
		}
	}
	err = os.MkdirAll(dir, 0o755)
	for _, name := range slurm.Commands {
		if err == nil || errors.Is(err, os.ErrExist) {
			err = os.Symlink(self, filepath.Join(dir, name))
		}
	}
	if err != nil && !errors.Is(err, os.ErrExist) {
		return problem.New(problem.Invalid, dir, "cannot create the links: %w", ui.PathCause(err))
	}
	return nil
}
