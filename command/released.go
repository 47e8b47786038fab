package command

import (
	"strings"

	"github.com/spf13/cobra"
)

// superseded maps each released command that duplicates another to the documented one. It keeps working,
// but is not listed.
var superseded = map[string]string{
	"server members":       "server list",
	"operator raft remove": "server forget",
	"alloc backup":         "backup",
}

// formerVerbs maps a command to the verb that it had in a release, which stays an alias.
var formerVerbs = map[string]string{
	"service status": "info",
	"peer delete":    "end",
}

// keepReleased hides cmd if it is superseded, and adds its former verb.
func keepReleased(cmd *cobra.Command) {
	path := strings.TrimPrefix(cmd.CommandPath(), "berth ")
	if successor, ok := superseded[path]; ok {
		cmd.Hidden, cmd.Long = true, strings.TrimSpace(cmd.Long+"\nPrefer `berth "+successor+"`.")
	}
	if verb, ok := formerVerbs[path]; ok {
		cmd.Aliases = append(cmd.Aliases, verb)
	}
}
