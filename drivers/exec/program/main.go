// Berth-shim is the standalone build of packages shim, logcopy and stepd. `make build` embeds it in
// berth, which executes it from memory: it starts in half the time of the full binary. See
// docs/adr/0018-shim-inside.md.
package main

import (
	"os"

	_ "github.com/berthd/berth/drivers/exec/shim"             // its init runs the shim and never returns
	_ "github.com/berthd/berth/drivers/internal/logcopy"      // likewise, for a container's logs
	_ "github.com/berthd/berth/internal/workload/slurm/stepd" // likewise, for tasks that run as their submitter
)

func main() {
	_, _ = os.Stderr.WriteString("berth-shim is a task supervisor that the agent starts; do not run it directly\n")
	os.Exit(2)
}
