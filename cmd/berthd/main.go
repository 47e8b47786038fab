// Berthd is Berth's server and agent, with their helper processes and the commands of package host.
// It accepts the same command lines as berth.
package main

import (
	"context"
	"os"
	"slices"

	"github.com/berthd/berth/agent"
	"github.com/berthd/berth/command"
	"github.com/berthd/berth/command/host"
	"github.com/berthd/berth/drivers/container"
	"github.com/berthd/berth/drivers/exec/shim"
	"github.com/berthd/berth/drivers/lease"
	"github.com/berthd/berth/drivers/qemu/accel"
	"github.com/berthd/berth/internal/lib/reexec"
	"github.com/berthd/berth/server"
)

// helpers are all processes that berthd starts from its own executable.
var helpers = slices.Concat(
	[]reexec.Process{shim.Helper, container.Helper, lease.Helper, accel.Helper},
	agent.Helpers,
	server.Helpers,
)

func main() {
	reexec.Dispatch(helpers...)
	os.Exit(command.Main(context.Background(), command.OSArgs(), command.OSStreams(), host.Commands))
}
