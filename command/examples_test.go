package command

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/berthd/berth/command/internal/cli"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var shellWords = regexp.MustCompile(`'[^']*'|\S+`)

// TestExamples parses every example in the help, without running it.
func TestExamples(t *testing.T) {
	a, _, _ := testApp()
	paths := map[string]bool{}
	walk(root(a), func(cmd *cobra.Command) {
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

// TestFilterExamples checks that the example in the help of each -filter flag uses a field and a
// value of the listed type.
func TestFilterExamples(t *testing.T) {
	items := map[string]proto.Message{
		"alloc": &berthv1.Alloc{}, "deployment": &berthv1.Deployment{}, "node": &berthv1.Node{}, "service": &berthv1.ServiceSummary{}, "vm": &berthv1.VMInfo{},
		"user": &berthv1.User{},
	}
	example := regexp.MustCompile(`'(\w+) == "(\w+)"'`)
	a, _, _ := testApp()
	walk(root(a), func(cmd *cobra.Command) {
		flag := cmd.Flags().Lookup("filter")
		if flag == nil || !strings.Contains(flag.Usage, "such as") {
			return
		}
		m, item := example.FindStringSubmatch(flag.Usage), items[cmd.Parent().Name()]
		if m == nil || item == nil {
			t.Fatalf("%s: cannot check the example in %q", cmd.CommandPath(), flag.Usage)
		}
		field := item.ProtoReflect().Descriptor().Fields().ByName(protoreflect.Name(m[1]))
		if field == nil || field.Enum() != nil && field.Enum().Values().ByName(protoreflect.Name(m[2])) == nil {
			t.Errorf("%s: the example %s can never match", cmd.CommandPath(), m[0])
		}
	})
}

// parseOnly checks the command, flags and arguments of a command line.
func parseOnly(words []string) error {
	for i, w := range words {
		words[i] = strings.Trim(w, "'")
	}
	a, _, _ := testApp()
	root := root(a)
	cmd, args, err := root.Find(cli.Normalize(root, words))
	if err != nil {
		return err
	}
	if err := cmd.ParseFlags(args); err != nil {
		return err
	}
	if args = cmd.Flags().Args(); cmd.HasSubCommands() && len(args) > 0 && !strings.Contains(cmd.Use, "[") {
		return cli.UnknownCommand(cmd, args[0])
	}
	return cmd.ValidateArgs(args)
}
