package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/berthd/berth/command/internal/ui"
)

// Help prints a command's description, usage, subcommands, flags and examples.
func (a *App) Help(cmd *cobra.Command, _ []string) {
	if unknownSubcommand(cmd) != nil {
		return // Execute reports it
	}
	width := cmp.Or(a.Term.Width, 100)
	var b strings.Builder
	fmt.Fprintf(&b, "%s.\n\n", cmd.Short)
	if cmd.Long != "" {
		fmt.Fprintf(&b, "%s\n\n", wrapParagraphs(cmd.Long, width))
	}
	fmt.Fprintf(&b, "Usage: %s\n", UseLine(cmd))
	writeSubcommands(&b, cmd, width)
	if own := FlagPairs(cmd.NonInheritedFlags()); len(own) > 0 && cmd.HasParent() {
		b.WriteString("\nFlags:\n")
		writePairs(&b, own, width)
	}
	if !cmd.HasParent() {
		b.WriteString("\nGlobal flags:\n")
		writePairs(&b, FlagPairs(cmd.LocalFlags()), width)
	}
	if cmd.Example != "" {
		fmt.Fprintf(&b, "\nExamples:\n%s\n", cmd.Example)
	}
	if cmd.HasParent() {
		b.WriteString("\nFor global flags such as -addr and -namespace, run: berth help\n")
	} else {
		b.WriteString("\nFor details on a command, run: berth help COMMAND\n")
	}
	_, _ = io.WriteString(a.Out, b.String())
}

// UseLine returns the usage line of cmd.
func UseLine(cmd *cobra.Command) string {
	name, rest, _ := strings.Cut(cmd.UseLine(), " ")
	path := cmd.CommandPath()
	rest = strings.TrimPrefix(name+" "+rest, path)
	switch {
	case cmd.HasAvailableSubCommands() && !cmd.Runnable():
		return path + " COMMAND"
	case cmd.HasAvailableSubCommands() && cmd.Annotations[AnnotationDaemon] == "":
		return path + " COMMAND"
	}
	return path + " [flags]" + strings.TrimRight(rest, " ")
}

// Pair is a name and its description.
type Pair struct{ Name, Text string }

// FlagPairs returns the single-dash spelling and description of each flag.
func FlagPairs(flags *pflag.FlagSet) []Pair {
	var pairs []Pair
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden || f.Name == "help" {
			return
		}
		value, text := pflag.UnquoteUsage(f)
		name := "-" + f.Name
		if f.Shorthand != "" {
			name = "-" + f.Shorthand + ", " + name
		} else if f.Name == "namespace" {
			name = "-n, " + name // see Normalize
		}
		if f.NoOptDefVal == "" && value != "" {
			name += " " + value
		}
		if hasDefault(f) {
			text += fmt.Sprintf(" (default %s)", f.DefValue)
		}
		if env := Environment[f.Name]; env != "" && f.Annotations[annotationNoEnv] == nil {
			text += " [" + env + "]"
		}
		pairs = append(pairs, Pair{name, text})
	})
	return pairs
}

// annotationNoEnv marks a flag that only shares its name with a connection flag.
const annotationNoEnv = "no-env"

func hasDefault(f *pflag.Flag) bool {
	switch f.DefValue {
	case "", "false", "0", "0s", "[]":
		return false
	}
	return true
}

func writePairs(b *strings.Builder, pairs []Pair, width int) {
	const maxNameWidth = 30 // longer names get a line of their own
	nameWidth := 0
	for _, p := range pairs {
		if len(p.Name) <= maxNameWidth {
			nameWidth = max(nameWidth, len(p.Name))
		}
	}
	indent := strings.Repeat(" ", nameWidth+4)
	for _, p := range pairs {
		fmt.Fprintf(b, "  %-*s", nameWidth, p.Name)
		if len(p.Name) > nameWidth {
			b.WriteString("\n" + indent[:nameWidth+2])
		}
		b.WriteString("  " + strings.ReplaceAll(ui.Wrap(p.Text, max(width-nameWidth-4, 20), "\x00"), "\x00", indent) + "\n")
	}
}

// wrapParagraphs wraps each line of text, except indented ones.
func wrapParagraphs(text string, width int) string {
	lines := strings.Split(text, "\n")
	for i, l := range lines {
		if !strings.HasPrefix(l, "  ") {
			lines[i] = ui.Wrap(l, width, "")
		}
	}
	return strings.Join(lines, "\n")
}

// writeSubcommands lists the subcommands of cmd, under the headings of its groups if it has any.
func writeSubcommands(b *strings.Builder, cmd *cobra.Command, width int) {
	for _, group := range append(slices.Clone(cmd.Groups()), &cobra.Group{Title: "Commands"}) {
		var pairs []Pair
		for _, c := range cmd.Commands() {
			if c.IsAvailableCommand() && c.GroupID == group.ID {
				pairs = append(pairs, Pair{c.Name(), c.Short})
			}
		}
		if len(pairs) > 0 {
			fmt.Fprintf(b, "\n%s:\n", group.Title)
			writePairs(b, pairs, width)
		}
	}
}

// helpFor prints the help of the command that path names below parent.
func helpFor(parent *cobra.Command, path []string) error {
	for _, name := range path {
		sub := Child(parent, name)
		if sub == nil && ProgramOf(parent) != "" {
			break // a stub does not know its subcommands
		} else if sub == nil {
			return UnknownCommand(parent, name)
		}
		parent = sub
	}
	return parent.Help()
}

// HelpCommand returns `berth help`.
func (a *App) HelpCommand() *cobra.Command {
	cmd := a.Leaf("help [COMMAND...]", "Show the help of a command", "", nil)
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return helpFor(cmd.Root(), args) }
	return cmd
}
