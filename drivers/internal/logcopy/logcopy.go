// Package logcopy is the process that copies a container's output into rotated log files. It
// outlives the agent and exits when both streams are closed.
//
// Any binary that imports the package becomes the copier when it is executed with Args. As with
// the exec shim, few imports keep the process small.
package logcopy

import (
	"io"
	"os"
	"strconv"
	"sync"

	"github.com/berthd/berth/drivers/logs"
)

const name = "berth-logs"

// Args returns the command line of a copier that reads stdout from file descriptor 3 and stderr
// from 4. The copier moves itself into the cgroups whose cgroup.procs files are listed.
func Args(dir, task string, maxFiles int, maxFileBytes int64, cgroupProcs []string) []string {
	return append([]string{name, dir, task, strconv.Itoa(maxFiles), strconv.FormatInt(maxFileBytes, 10)}, cgroupProcs...)
}

func init() {
	if len(os.Args) < 5 || os.Args[0] != name {
		return
	}
	_ = os.WriteFile("/proc/self/comm", []byte(name), 0)
	maxFiles, _ := strconv.Atoi(os.Args[3])
	maxFileBytes, _ := strconv.ParseInt(os.Args[4], 10, 64)
	var wg sync.WaitGroup
	for i, stream := range []string{"stdout", "stderr"} {
		wg.Go(func() {
			w := logs.Open(os.Args[1], os.Args[2], stream, maxFiles, maxFileBytes)
			defer w.Close()
			_, _ = io.Copy(w, os.NewFile(uintptr(3+i), stream))
		})
	}
	for _, procs := range os.Args[5:] {
		_ = os.WriteFile(procs, []byte("0"), 0) // copying also works from the agent's cgroup
	}
	wg.Wait()
	os.Exit(0)
}
