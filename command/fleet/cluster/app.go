// Package cluster implements `berth cluster` and the subcommands of `berth server`, which manage
// a cluster's members and certificates.
package cluster

import "github.com/berthd/berth/command/internal/cli"

// app adds this package's commands to the state of an invocation.
type app struct{ *cli.App }
