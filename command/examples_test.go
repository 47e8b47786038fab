package command

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

var shellWords = regexp.MustCompile(`'[^']*'|\S+`)

// TestExamples parses every example in the help, without running it.
func TestExamples(t *testing.T) {
	a, _, _ := testApp()
	paths := map[string]bool{}
	walk(a.root(), func(cmd *cobra.Command) {
		paths[strings.TrimPrefix(cmd.CommandPath(), "berth ")] = true
		for line := range strings.Lines(cmd.Example) {
			words := shellWords.FindAllString(line, -1)
			words = words[slices.Index(words, "berth")+1:]
			if end := slices.IndexFunc(words, func(w string) bool { return w == ">" || w == "|" }); end >= 0 {
				words = words[:end]
			}
			if err := parseOnly(words); err != nil {
				t.Errorf("%s: %v", strings.TrimSpace(line), err)
			}
		}
	})
	for path := range examples {
		if !paths[path] {
			t.Errorf("there are examples for %q, which is not a command", path)
		}
	}
}

// parseOnly checks the command, flags and arguments of a command line.
func parseOnly(words []string) error {
	for i, w := range words {
		words[i] = strings.Trim(w, "'")
	}
	a, _, _ := testApp()
	root := a.root()
	cmd, args, err := root.Find(normalize(root, words))
	if err != nil {
		return err
	}
	if err := cmd.ParseFlags(args); err != nil {
		return err
	}
	if args = cmd.Flags().Args(); cmd.HasSubCommands() && len(args) > 0 {
		return unknownCommand(cmd, args[0])
	}
	return cmd.ValidateArgs(args)
}
