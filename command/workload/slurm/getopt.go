package slurm

import (
	"fmt"
	"strings"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
)

// option is an option in the manner of getopt_long.
type option struct {
	// spec is "NAME", "NAME=" if it needs a value or "NAME[=]" if it may have one. A letter and a comma may precede it.
	spec string
	// set is nil for an option that is refused.
	set func(value string) error
	// hidden omits the option from the help.
	hidden bool
}

func (o option) letter() string {
	letter, _, _ := strings.Cut(o.spec, ",")
	if len(letter) != 1 {
		return ""
	}
	return letter
}

func (o option) name() string {
	return strings.TrimRight(o.spec[strings.IndexByte(o.spec, ',')+1:], "[=]")
}

func (o option) needsValue() bool { return strings.HasSuffix(o.spec, "=") }
func (o option) takesValue() bool { return strings.Contains(o.spec, "=") }

func (o option) apply(value string) error {
	if o.set == nil {
		return fmt.Errorf("--%s is not supported", o.name())
	}
	if err := o.set(value); err != nil {
		return fmt.Errorf("invalid --%s %.80q: %w", o.name(), value, err)
	}
	return nil
}

func flag(spec string, target *bool) option {
	return option{spec: spec, set: func(string) error { *target = true; return nil }}
}

func text(spec string, target *string) option {
	return option{spec: spec, set: func(value string) error { *target = value; return nil }}
}

// values collects the comma-separated values of every occurrence.
func values(spec string, target *[]string) option {
	return option{spec: spec, set: func(value string) error { *target = append(*target, split(value)...); return nil }}
}

func split(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}

// each returns hidden options with the same effect. specs are separated by spaces.
func each(specs string, set func(o option) func(string) error) (list []option) {
	for spec := range strings.FieldsSeq(specs) {
		list = append(list, option{spec: spec, set: set(option{spec: spec}), hidden: true})
	}
	return list
}

// harmless returns options that ask for what happens anyway.
func harmless(specs string) []option {
	return each(specs, func(option) func(string) error { return func(string) error { return nil } })
}

func refused(specs string) []option {
	return each(specs, func(option) func(string) error { return nil })
}

// ignored returns options that only warn.
func (c *invocation) ignored(specs string) []option {
	return each(specs, func(o option) func(string) error {
		return func(string) error { c.warn("--%s is ignored", o.name()); return nil }
	})
}

// findLong returns the option with a name, or the only one whose name starts with it.
func findLong(options []option, name string) (option, error) {
	var matches []option
	for _, o := range options {
		if o.name() == name {
			return o, nil
		}
		if strings.HasPrefix(o.name(), name) {
			matches = append(matches, o)
		}
	}
	switch {
	case len(matches) == 1:
		return matches[0], nil
	case len(matches) > 1 && name != "":
		return option{}, fmt.Errorf("option --%s is ambiguous: it could be --%s or --%s", name, matches[0].name(), matches[1].name())
	}
	return option{}, fmt.Errorf("unrecognized option %.80q", "--"+name)
}

// getopt applies the options in args and returns the other arguments. Unless permute is set, the first
// of those ends the options.
func getopt(options []option, args []string, permute bool) (rest []string, err error) {
	for len(args) > 0 && err == nil {
		arg := args[0]
		switch args = args[1:]; {
		case arg == "--":
			return append(rest, args...), nil
		case strings.HasPrefix(arg, "--"):
			args, err = longOption(options, arg[2:], args)
		case len(arg) > 1 && arg[0] == '-':
			args, err = shortOptions(options, arg[1:], args)
		case permute:
			rest = append(rest, arg)
		default:
			return append([]string{arg}, args...), nil
		}
	}
	return rest, err
}

func longOption(options []option, arg string, args []string) (rest []string, _ error) {
	name, value, attached := strings.Cut(arg, "=")
	o, err := findLong(options, name)
	switch {
	case err != nil:
		return nil, err
	case attached && !o.takesValue():
		return nil, fmt.Errorf("option --%s takes no value", o.name())
	case !attached && o.needsValue():
		return takeValue(o, args)
	}
	return args, o.apply(value)
}

func shortOptions(options []option, letters string, args []string) (rest []string, _ error) {
next:
	for i, letter := range letters {
		for _, o := range options {
			switch {
			case o.letter() != string(letter):
			case o.needsValue() && i+1 == len(letters):
				return takeValue(o, args)
			case o.takesValue():
				return args, o.apply(letters[i+1:])
			default:
				if err := o.apply(""); err != nil {
					return nil, err
				}
				continue next
			}
		}
		return nil, fmt.Errorf("unrecognized option %q", "-"+string(letter))
	}
	return args, nil
}

func takeValue(o option, args []string) (rest []string, _ error) {
	if len(args) == 0 {
		return nil, fmt.Errorf("option --%s needs a value", o.name())
	}
	return args[1:], o.apply(args[0])
}

// parse is like getopt for the command line, and handles --help and --version.
func (c *invocation) parse(options []option, args []string, permute bool) ([]string, error) {
	var help, showVersion bool
	if len(args) > 0 && args[0] == "-help" {
		args = []string{"--help"}
	}
	rest, err := getopt(append([]option{flag("help", &help), flag("usage", &help), flag("V,version", &showVersion)}, options...), args, permute)
	switch {
	case err != nil:
		return nil, invalid("%w", err)
	case showVersion:
		fmt.Fprintf(c.Out, "slurm %s\n", version)
	case help:
		var names []string
		for _, o := range options {
			if name := "--" + o.spec[strings.IndexByte(o.spec, ',')+1:]; !o.hidden && o.letter() != "" {
				names = append(names, "-"+o.letter()+"|"+name)
			} else if !o.hidden {
				names = append(names, name)
			}
		}
		fmt.Fprintf(c.Out, "Usage: %s\n\nThis is Berth's %s. These options work as in Slurm:\n\n%s\n", c.usage, c.name, ui.Wrap(strings.Join(names, " "), 80, ""))
	default:
		return rest, nil
	}
	return nil, &cli.ExitStatus{Code: cli.ExitOK}
}

// parseOnlyOptions is like parse for a command without arguments.
func (c *invocation) parseOnlyOptions(options []option, args []string) error {
	rest, err := c.parse(options, args, true)
	if len(rest) > 0 {
		return invalid("unexpected argument %.80q", rest[0])
	}
	return err
}
