package config

import (
	"fmt"
	"path/filepath"

	"github.com/berthd/berth/internal/core/resource"
)

// Repair configures the commands that remediation and maintenance may have the agent run.
type Repair struct {
	RebootCommand []string    `cfg:"reboot_command" doc:"Absolute path and arguments of the program that reboots the host, such as [\"/usr/bin/systemctl\", \"reboot\"]. Default: none; the agent never reboots the host."`
	Components    []Component `cfg:"component" doc:"A component that the remediation step restart can name."`
}

// Component is a part of the host that can be restarted.
type Component struct {
	Name    string
	Command []string `cfg:"command" doc:"Absolute path and arguments of the program that restarts the component. It is killed after 5m."`
}

// Commands returns the commands of the components by name.
func (r Repair) Commands() map[string][]string {
	commands := map[string][]string{}
	for _, c := range r.Components {
		commands[c.Name] = c.Command
	}
	return commands
}

var componentName = resource.Pattern(`^[a-z0-9-]{1,64}$`)

func (r Repair) check(report func(field, remedy, format string, args ...any)) {
	const remedy = "start the list with a path that starts with /"
	if len(r.RebootCommand) > 0 && !filepath.IsAbs(r.RebootCommand[0]) {
		report("agent.repair.reboot_command", remedy, "%q is not an absolute path", r.RebootCommand[0])
	}
	for _, c := range r.Components {
		field := fmt.Sprintf("agent.repair.component[%s]", c.Name)
		if !componentName.MatchString(c.Name) {
			report(field, "use 1 to 64 lower-case letters, digits and hyphens", "invalid component name %q", c.Name)
		}
		if len(c.Command) == 0 || !filepath.IsAbs(c.Command[0]) {
			report(field+".command", remedy, "the command needs an absolute path")
		}
	}
}
