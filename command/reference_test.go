package command

import (
	_ "embed"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/internal/cli"
)

// reference renders the command tree as Markdown. A test compares it with docs/reference/cli.md.
func reference(root *cobra.Command) string {
	var b strings.Builder
	b.WriteString(referenceHead)
	b.WriteString("\n## Global flags\n\n")
	writeFlagTable(&b, cli.FlagPairs(root.PersistentFlags()))
	writeCommands(&b, root)
	return b.String()
}

//go:embed reference.md
var referenceHead string

func writeCommands(b *strings.Builder, parent *cobra.Command) {
	for _, cmd := range parent.Commands() {
		if !cmd.IsAvailableCommand() {
			continue
		}
		fmt.Fprintf(b, "\n%s %s\n\n%s.\n", strings.Repeat("#", min(1+strings.Count(cmd.CommandPath(), " "), 4)), cmd.CommandPath(), escape(cmd.Short))
		if job := cli.Child(parent, "job"); job != nil && !cmd.HasSubCommands() && cli.Child(job, cmd.Name()) != nil && cli.Child(job, cmd.Name()).Use == cmd.Use {
			fmt.Fprintf(b, "\nShortcut for [berth job %s](#berth-job-%[1]s).\n", cmd.Name())
			continue
		}
		if cmd.Long != "" {
			fmt.Fprintf(b, "\n%s\n", escape(cmd.Long))
		}
		if cmd.Runnable() && (!cmd.HasAvailableSubCommands() || cmd.Annotations[cli.AnnotationDaemon] != "") {
			fmt.Fprintf(b, "\n```\n%s\n```\n", cli.UseLine(cmd))
			if flags := cli.FlagPairs(cmd.NonInheritedFlags()); len(flags) > 0 {
				b.WriteByte('\n')
				writeFlagTable(b, flags)
			}
			if cmd.Example != "" {
				fmt.Fprintf(b, "\nExamples:\n\n```\n%s\n```\n", cmd.Example)
			}
		}
		writeCommands(b, cmd)
	}
}

func writeFlagTable(b *strings.Builder, flags []cli.Pair) {
	b.WriteString("| Flag | Description |\n| --- | --- |\n")
	for _, f := range flags {
		fmt.Fprintf(b, "| `%s` | %s |\n", f.Name, strings.ReplaceAll(f.Text, "|", "\\|"))
	}
}

// escape converts help text to Markdown, escaping <name> so that it is not read as a tag. Code
// blocks and code spans are left as they are, because Markdown would show the backslash.
func escape(text string) string {
	lines := strings.Split(text, "\n")
	for i, l := range lines {
		if strings.HasPrefix(l, "  ") {
			lines[i] = "    " + strings.TrimSpace(l) // a code block
			if i > 0 && lines[i-1] != "" && !strings.HasPrefix(lines[i-1], "    ") {
				lines[i] = "\n" + lines[i]
			}
			continue
		}
		parts := strings.Split(l, "`")
		for j := 0; j < len(parts); j += 2 { // odd parts are code spans
			parts[j] = strings.ReplaceAll(parts[j], "<", "\\<")
		}
		lines[i] = strings.Join(parts, "`")
		if i+1 < len(lines) && !strings.HasPrefix(lines[i+1], "  ") {
			lines[i] += "\n"
		}
	}
	return strings.Join(lines, "\n")
}
