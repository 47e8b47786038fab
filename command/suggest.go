package command

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
)

// namespacedCommands lists the suggested commands that look up a name in the current namespace, or
// list its objects. Commands that take an ID work in any namespace.
var namespacedCommands = []string{
	"explain", "logs", "deployment list", "recycle delete", "recycle list", "recycle restore",
	"job dispatch", "job eval", "job history", "job periodic force", "job restart", "job revert", "job run",
	"job scale", "job start", "job status", "job stop",
	"var list", "volume create", "volume list", "volume status",
}

// suggestedCommand matches one of namespacedCommands, and a namespace flag among its leading flags.
var suggestedCommand = regexp.MustCompile(`\bberth (?:` + strings.Join(namespacedCommands, "|") + `)\b((?: -[\w-]+)* -n(?:amespace)? )?`)

// qualify adds -n to the commands that text suggests, unless they select namespace without the
// flag: through the environment, the saved login or the default.
func (a *app) qualify(namespace, text string) string {
	if namespace == "" || namespace == "*" {
		return text
	}
	return suggestedCommand.ReplaceAllStringFunc(text, func(command string) string {
		flags := a.flags
		flags.namespace = ""
		if suggestedCommand.FindStringSubmatch(command)[1] != "" || namespace == cmp.Or(flags.currentNamespace(a.Getenv), "default") {
			return command
		}
		return command + " -n " + shellQuote(namespace)
	})
}

// suggestf is like printf for a message that suggests a command in namespace.
func (a *app) suggestf(namespace, format string, args ...any) {
	a.printf("%s", a.qualify(namespace, fmt.Sprintf(format, args...)))
}
