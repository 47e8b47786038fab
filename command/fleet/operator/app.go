// Package operator implements `berth operator`, `berth system` and `berth events`: Raft, backups,
// keys, scheduler settings and maintenance.
package operator

import "github.com/berthd/berth/command/internal/cli"

// app adds this package's commands to the state of an invocation.
type app struct{ *cli.App }
