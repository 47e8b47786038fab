// Package host holds the commands of berthd: the daemons, and the commands that inspect or change a host, its
// configuration or a server's data.
package host

import (
	"github.com/berthd/berth/command/fleet/bootstrap"
	"github.com/berthd/berth/command/fleet/hostsetup"
	"github.com/berthd/berth/command/fleet/snapshot"
	"github.com/berthd/berth/command/internal/cli"
)

// Commands are the commands that berthd links. The cli.App.Delegate call with the same path has a command's summary.
var Commands = cli.Linked{
	"agent":                     agentCommand,
	"server":                    serverCommand,
	"config":                    configCommands,
	"doctor":                    doctorCommand,
	"host":                      hostsetup.Commands,
	"cluster init":              bootstrap.InitCommand,
	"cluster join":              bootstrap.JoinCommand,
	"machine check":             machineCheck,
	"machine ramdisk":           machineRamdisk,
	"node inventory":            nodeInventory,
	"operator raft recover":     raftRecover,
	"operator snapshot inspect": snapshot.InspectCommand,
	"token recover":             tokenRecover,
	"system shutdown-vms":       systemShutdownVMs,
}
