// Berth-tool is the standalone build of package tasktool. `make build` embeds it in berth, so that an agent copies
// a few megabytes into a task instead of the whole binary.
package main

import (
	"os"

	_ "github.com/berthd/berth/internal/workload/tasktool" // its init runs the tool and never returns
)

func main() {
	_, _ = os.Stderr.WriteString("berth-tool is started in tasks by the agent; do not run it directly\n")
	os.Exit(2)
}
