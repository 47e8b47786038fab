// Berth-tools has the converters, the readers of workbooks and vSphere, the simulators and the benchmarks.
// Berth and berthd start it when they need it.
package main

import (
	"context"
	"os"
	"slices"

	"github.com/berthd/berth/command"
	"github.com/berthd/berth/command/tools"
	"github.com/berthd/berth/internal/lib/reexec"
	"github.com/berthd/berth/internal/vm/vsphere"
	"github.com/berthd/berth/internal/workload/convert"
	"github.com/berthd/berth/internal/workload/sheet/xlsx"
	"github.com/berthd/berth/server"
)

// helpers are the processes that the other programs start, and those of the servers that benchmarks run.
var helpers = slices.Concat([]reexec.Process{convert.Helper, xlsx.Helper, vsphere.Helper}, server.Helpers)

func main() {
	reexec.Dispatch(helpers...)
	os.Exit(command.Main(context.Background(), command.OSArgs(), command.OSStreams(), tools.Commands))
}
