// Package network implements `berth network`, which enables and inspects tenant networks.
package network

import (
	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/internal/cli"
)

// app adds this package's commands to the state of an invocation.
type app struct{ *cli.App }

// Commands returns `berth network`.
func Commands(core *cli.App) *cobra.Command {
	a := &app{core}
	return a.Group("network", "Manage tenant networks",
		"Tenant networks are private networks that span nodes. Enable them once, then declare networks, routers, security groups and floating IPs with `berth apply`.",
		a.enableCommand(), a.listCommand(), a.statusCommand(), a.traceCommand(),
		a.captureCommand(),
	)
}
