package command

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/host"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/tools"
	"github.com/berthd/berth/internal/lib/program"
)

// allLinked makes one test binary run the commands of all three programs.
var allLinked = []cli.Linked{host.Commands, tools.Commands}

// clientRoot returns the command tree of the program berth.
func clientRoot() *cobra.Command {
	a, _, _ := testApp()
	a.Linked = nil
	return root(a)
}

// Otherwise a program would start itself, or a command would be unreachable.
func TestEveryStubIsLinkedByItsProgram(t *testing.T) {
	stubs := map[program.Name][]string{program.Daemon: {"machine check"}} // it starts berthd only for -bmc
	walk(clientRoot(), func(cmd *cobra.Command) {
		if p := cli.ProgramOf(cmd); p != "" {
			stubs[p] = append(stubs[p], strings.TrimPrefix(cmd.CommandPath(), "berth "))
		}
	})
	for p, linked := range map[program.Name]cli.Linked{program.Daemon: host.Commands, program.Tools: tools.Commands} {
		if got, want := slices.Sorted(slices.Values(stubs[p])), slices.Sorted(maps.Keys(linked)); !slices.Equal(got, want) {
			t.Errorf("%s has the stubs %q, but links %q", p, got, want)
		}
	}
}

func TestCommandLinesSelectTheirProgram(t *testing.T) {
	for line, want := range map[string]program.Name{
		"agent -dev":                         program.Daemon,
		"-addr sim doctor":                   program.Daemon,
		"server -name list":                  program.Daemon,
		"server -bootstrap-expect 1 -join a": program.Daemon,
		"help operator raft recover":         program.Daemon,
		"operator help raft recover":         program.Daemon,
		"__complete host setup --r":          program.Daemon,
		"-n red job convert -":               program.Tools,
		"sim bench -help":                    program.Tools,
		"server list":                        "",
		"server -addr a list":                "",
		"job run agent":                      "",
		"operator raft list":                 "",
		"help":                               "",
		"alloc exec a berth agent":           "",
	} {
		root := clientRoot()
		if got := cli.ProgramOf(cli.Subject(root, cli.Normalize(root, strings.Fields(line)))); got != want {
			t.Errorf("berth %s runs in %q, want %q", line, got, want)
		}
	}
}
