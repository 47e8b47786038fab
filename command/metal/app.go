// Package metal implements `berth machine`, which manages bare-metal machines and their conductors.
package metal

import "github.com/berthd/berth/command/internal/cli"

// app adds this package's commands to the state of an invocation.
type app struct{ *cli.App }
