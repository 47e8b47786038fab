// Package node implements `berth node`, which inspects, drains and removes nodes.
package node

import "github.com/berthd/berth/command/internal/cli"

// app adds this package's commands to the state of an invocation.
type app struct{ *cli.App }
