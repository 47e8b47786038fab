// Package submitter recognizes the tasks that run as their submitter. Drivers set tasks up as root, and must not
// follow a path of such a task into its shared directories, which hold other users' files.
package submitter

import (
	"slices"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/workload/slurm/stepd"
)

// SharedDirectories returns the shared directories of a task, and whether it runs as its submitter. The agent
// lists them after the last mount of stepd.Chdir. An earlier one is a volume of the job.
func SharedDirectories(t *drivers.Task) (_ []drivers.Mount, confined bool) {
	for i, m := range slices.Backward(t.Mounts) {
		if m.Destination == stepd.Chdir {
			return t.Mounts[i+1:], true
		}
	}
	return nil, false
}
