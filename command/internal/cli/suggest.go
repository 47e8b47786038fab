package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"al.essio.dev/pkg/shellescape"

	"github.com/berthd/berth/problem"
)

// Qualify returns a suggested command with -n, unless the command selects namespace without the
// flag: through the environment, the saved login or the default.
func (a *App) Qualify(namespace string, command problem.Command) string {
	flags := a.Flags
	flags.Namespace = ""
	if namespace == "" || namespace == "*" || namespace == cmp.Or(flags.CurrentNamespace(a.Getenv), "default") {
		return string(command)
	}
	return string(command) + " -n " + shellescape.Quote(namespace)
}

// QualifyIn returns text with the given commands qualified.
func (a *App) QualifyIn(namespace, text string, commands []string) string {
	var pairs []string
	for _, command := range commands {
		pairs = append(pairs, command, a.Qualify(namespace, problem.Command(command)))
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// Suggestion is like fmt.Sprintf for a message that suggests commands in namespace. It qualifies the
// arguments of type problem.Command.
func (a *App) Suggestion(namespace, format string, args ...any) string {
	args = slices.Clone(args)
	for i, arg := range args {
		if command, ok := arg.(problem.Command); ok {
			args[i] = a.Qualify(namespace, command)
		}
	}
	return fmt.Sprintf(format, args...)
}

// Suggestf prints a Suggestion.
func (a *App) Suggestf(namespace, format string, args ...any) {
	a.Printf("%s", a.Suggestion(namespace, format, args...))
}
