// Package cluster implements `berth cluster` and the subcommands of `berth server`, which create
// clusters and manage their members and certificates.
package cluster

import "github.com/berthd/berth/command/internal/cli"

// app adds this package's commands to the state of an invocation.
type app struct{ *cli.App }
