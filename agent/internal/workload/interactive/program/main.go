// Berth-tool is the standalone build of package tasktool. `make build` embeds it in berthd, so that an agent copies
// a few megabytes into a task instead of the whole binary.
package main

import (
	"os"

	"github.com/berthd/berth/internal/lib/reexec"
	"github.com/berthd/berth/internal/workload/tasktool"
)

func main() {
	reexec.Dispatch(tasktool.Helper)
	_, _ = os.Stderr.WriteString("berth-tool is started in tasks by the agent; do not run it directly\n")
	os.Exit(2)
}
