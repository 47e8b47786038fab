package cli

import (
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// AnnotationStopAfter is the number of positional arguments after which the rest of the line
// belongs to another program: `alloc exec ID command -its -flags`. Normalize inserts "--" there.
const AnnotationStopAfter = "stop-after"

// Normalize rewrites single-dash long flags such as -json, which pflag would read as -j -s -o -n.
// It changes only the long flags of the selected command, so -it and -n20 keep their meaning. Flag
// values and everything after "--" are left alone.
func Normalize(root *cobra.Command, args []string) []string {
	out := make([]string, len(args))
	copy(out, args)
	cmd, positionals := root, 0
	for i := 0; i < len(out); i++ {
		arg := out[i]
		switch {
		case arg == "--":
			return out
		case len(arg) < 2 || arg[0] != '-':
			if sub := Child(cmd, arg); sub != nil && positionals == 0 {
				cmd = sub
				continue
			}
			if cmd.Annotations[AnnotationStopAfter] == strconv.Itoa(positionals) {
				return slices.Insert(out, i, "--")
			}
			if i > 0 || !isCompletion(arg) {
				positionals++
			}
		default:
			if value, ok := NamespaceShorthand(cmd, out[i:]...); ok {
				out[i] = "--namespace" + value
			} else if long, ok := longForm(cmd, arg); ok {
				out[i] = long
			}
			if wantsValue(cmd, out[i]) {
				i++
			}
		}
	}
	return out
}

// NamespaceShorthand reports whether args start with -n or -n=VALUE for -namespace, and returns the rest
// of that word. pflag cannot declare this shorthand, because in `alloc logs` -n with a number counts lines.
func NamespaceShorthand(cmd *cobra.Command, args ...string) (string, bool) {
	rest, ok := strings.CutPrefix(args[0], "-n")
	value, attached := strings.CutPrefix(rest, "=")
	if !attached && len(args) > 1 {
		value = args[1]
	}
	_, notNumber := strconv.ParseInt(value, 0, 64)
	return rest, ok && (rest == "" || attached) && (lookupLetter(cmd, "n") == nil || value != "" && notNumber != nil)
}

// isCompletion reports whether arg starts a shell completion request.
func isCompletion(arg string) bool {
	return arg == cobra.ShellCompRequestCmd || arg == cobra.ShellCompNoDescRequestCmd
}

// Child returns the subcommand with the given name or alias, or nil.
func Child(cmd *cobra.Command, name string) *cobra.Command {
	for _, c := range cmd.Commands() {
		if c.Name() == name || c.HasAlias(name) {
			return c
		}
	}
	return nil
}

// longForm returns arg with the dashes that pflag expects: two for a long flag and one for a
// shorthand. It reports false if arg needs no change.
func longForm(cmd *cobra.Command, arg string) (string, bool) {
	if letter, long := strings.CutPrefix(arg, "--"); long {
		name, _, _ := strings.Cut(letter, "=")
		return arg[1:], len(name) == 1 && lookupLetter(cmd, name) != nil
	}
	if len(arg) < 3 {
		return "", false
	}
	name, _, _ := strings.Cut(arg[1:], "=")
	if len(name) < 2 || (lookup(cmd, name) == nil && name != "help") {
		return "", false
	}
	return "-" + arg, true
}

// wantsValue reports whether the next argument is the value of the flag arg.
func wantsValue(cmd *cobra.Command, arg string) bool {
	if strings.Contains(arg, "=") {
		return false
	}
	if name, long := strings.CutPrefix(arg, "--"); long {
		f := lookup(cmd, name)
		return f != nil && f.NoOptDefVal == ""
	}
	// In a group of shorthands such as -it, the first one that takes a value consumes the rest of
	// the word, or else the next argument.
	letters := arg[1:]
	for i := range len(letters) {
		f := lookupLetter(cmd, letters[i:i+1])
		if f == nil {
			return false
		}
		if f.NoOptDefVal == "" {
			return i == len(letters)-1
		}
	}
	return false
}

func lookup(cmd *cobra.Command, name string) *pflag.Flag {
	if f := cmd.Flags().Lookup(name); f != nil {
		return f
	}
	for c := cmd; c != nil; c = c.Parent() {
		if f := c.PersistentFlags().Lookup(name); f != nil {
			return f
		}
	}
	return nil
}

func lookupLetter(cmd *cobra.Command, letter string) *pflag.Flag {
	if letter[0] >= 0x80 {
		return nil
	}
	if f := cmd.Flags().ShorthandLookup(letter); f != nil {
		return f
	}
	for c := cmd; c != nil; c = c.Parent() {
		if f := c.PersistentFlags().ShorthandLookup(letter); f != nil {
			return f
		}
	}
	return nil
}
