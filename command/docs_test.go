package command

import (
	"flag"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/internal/cli"
)

var update = flag.Bool("update", false, "rewrite golden files")

// testApp returns an app that writes its output to strings.
func testApp() (*cli.App, *strings.Builder, *strings.Builder) {
	var out, err strings.Builder
	none := func(string) string { return "" }
	return newApp(Streams{In: strings.NewReader(""), Out: &out, Err: &err, Getenv: none, Environ: func() []string { return nil }}, allLinked...), &out, &err
}

// TestReference compares docs/reference/cli.md with the command tree. -update rewrites it.
func TestReference(t *testing.T) {
	const file = "../docs/reference/cli.md"
	a, _, _ := testApp()
	want := reference(root(a))
	if *update {
		if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, _ := os.ReadFile(file)
	if diff := cmp.Diff(want, string(got)); diff != "" {
		t.Errorf("docs/reference/cli.md is outdated; run go test ./command -update\n%s", diff)
	}
}

func TestReferenceListsEveryCommand(t *testing.T) {
	a, _, _ := testApp()
	root := root(a)
	text := reference(root)
	walk(root, func(cmd *cobra.Command) {
		visible := cmd.IsAvailableCommand()
		cmd.VisitParents(func(parent *cobra.Command) { visible = visible && !parent.Hidden })
		if visible && cmd != root && !strings.Contains(text, "# "+cmd.CommandPath()+"\n") {
			t.Errorf("the reference omits %s", cmd.CommandPath())
		}
	})
	if !strings.Contains(text, "Shortcut for [berth job run]") || strings.Contains(text, "Shortcut for [berth job eval]") {
		t.Error("want run, but not eval, described as a shortcut")
	}
}

func TestEscape(t *testing.T) {
	for text, want := range map[string]string{
		"Writes <name>.":                  `Writes \<name>.`,
		"Run `cat <a` for <b>.":           "Run `cat <a` for \\<b>.",
		"For <shell>:\n  source <(berth)": "For \\<shell>:\n\n    source <(berth)",
	} {
		if got := escape(text); got != want {
			t.Errorf("escape(%q) = %q, want %q", text, got, want)
		}
	}
}

// TestTree checks the conventions that apply to every command.
func TestTree(t *testing.T) {
	a, _, _ := testApp()
	var visit func(*cobra.Command)
	visit = func(cmd *cobra.Command) {
		if cmd.Short == "" || strings.HasSuffix(cmd.Short, ".") || cmd.Short[:1] != strings.ToUpper(cmd.Short[:1]) {
			t.Errorf("%s: invalid short description %q", cmd.CommandPath(), cmd.Short)
		}
		if !cmd.HasSubCommands() && cmd.RunE == nil {
			t.Errorf("%s does nothing", cmd.CommandPath())
		}
		for _, f := range cli.FlagPairs(cmd.NonInheritedFlags()) {
			if f.Text == "" {
				t.Errorf("%s: flag %s is not described", cmd.CommandPath(), f.Name)
			}
		}
		for _, c := range cmd.Commands() {
			if !cmd.HasParent() && c.GroupID == "" {
				t.Errorf("%s is not in a section of the help", c.CommandPath())
			}
			if !c.Hidden {
				visit(c)
			}
		}
	}
	visit(root(a))
}
