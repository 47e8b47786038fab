package command

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/problem"
)

// TestSuggestedCommandsAcceptNamespace checks every problem.Command in the source.
func TestSuggestedCommandsAcceptNamespace(t *testing.T) {
	literal := regexp.MustCompile(`(?:problem\.Command\(|Qualify\([^"\n]*)"berth ([a-z ]+)"`)
	names := map[string]bool{}
	for _, dir := range []string{".", "../server"} {
		err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || filepath.Ext(path) != ".go" {
				return err
			}
			source, err := os.ReadFile(path)
			for _, match := range literal.FindAllSubmatch(source, -1) {
				names[string(match[1])] = true
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if len(names) < 10 {
		t.Fatalf("found only %v", names)
	}
	a, _, _ := testApp()
	root := root(a)
	for name := range names {
		cmd, rest, err := root.Find(strings.Fields(name))
		if err != nil || len(rest) > 0 {
			t.Errorf("%q is not a command: %v", name, err)
		} else if _, ok := cli.NamespaceShorthand(cmd, "-n"); !ok {
			t.Errorf("-n does not select the namespace of %q", name)
		}
	}
}

func TestOnlyDeclaredCommandsAreQualified(t *testing.T) {
	const text = "berth job stop x" // from a user
	a, out, errOut := testApp()
	a.Suggestf("ml", "%s; %s a\n", text, problem.Command("berth logs"))
	a.Suggestf("default", "%s a\n", problem.Command("berth logs"))
	if want := text + "; berth logs -n ml a\nberth logs a\n"; out.String() != want {
		t.Errorf("got %q, want %q", out, want)
	}
	a.Flags.Namespace = "ml"
	a.PrintError(problem.Wire(problem.New(problem.NotFound, "", "gone").WithRemedy("run %s %q", problem.Command("berth job history"), text)))
	if want := `Error: gone. Run berth job history -n ml "berth job stop x".` + "\n"; errOut.String() != want {
		t.Errorf("got %q, want %q", errOut, want)
	}
}
