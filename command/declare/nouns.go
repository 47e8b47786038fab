package declare

import (
	"context"
	"strings"

	"github.com/spf13/cobra"
)

// noun names the commands of a kind that take an object's name. `berth describe` and `berth delete` run them, so that
// both spellings print and ask the same. Either may be empty.
type noun struct {
	status, delete string
	// confirms is set if the delete command always asks for confirmation.
	confirms bool
}

// nouns has the kinds with such commands. `berth delete` does not wait for a VM to stop, and never changes the
// users of an object, as `berth vm key delete` does.
var nouns = map[string]noun{
	"installation": {status: "pack status", delete: "pack uninstall"},
	"job":          {status: "job status"},
	"machine":      {status: "machine status", delete: "machine delete"},
	"maintenance":  {status: "node maintain status"},
	"namespace":    {status: "namespace status", delete: "namespace delete"},
	"network":      {status: "network status"},
	"peering":      {delete: "peer delete", confirms: true},
	"policy":       {status: "policy status", delete: "policy delete"},
	"reservation":  {status: "reservation status", delete: "reservation delete"},
	"sidecar":      {status: "sidecar status"},
	"time_share":   {status: "timeshare status"},
	"var":          {delete: "var delete"},
	"vm":           {status: "vm status", delete: "vm delete --detach", confirms: true},
	"volume":       {status: "volume status", delete: "volume delete", confirms: true},
}

// runNoun runs a command line of nouns on an object of the selected namespace.
func runNoun(ctx context.Context, root *cobra.Command, line, name string) error {
	cmd, flags, err := root.Find(strings.Fields(line))
	if err != nil {
		return err
	}
	if err := cmd.ParseFlags(flags); err != nil {
		return err
	}
	cmd.SetContext(ctx)
	return cmd.RunE(cmd, []string{name})
}
