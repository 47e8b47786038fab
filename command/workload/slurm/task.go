package slurm

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"sync"
	"syscall"

	"github.com/berthd/berth/command/internal/cli"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// link connects srun to one of its tasks. It does not pass through the servers or the agents, so steps
// survive their restarts.
type link struct {
	net.Conn
	in *bufio.Reader
	mu sync.Mutex
}

// task is a running task of a step.
type task struct {
	*link
	rank int
	node string
	// consumed reports for each chunk of input whether the task can take more. It is closed at its exit.
	consumed chan bool
	exit     *berthv1.SlurmTaskFrame_Exit
	// outputErr is the first error of writing the task's output.
	outputErr error
}

// report prints why a task has failed, if it has, and returns its exit code.
func (t *task) report(w io.Writer) int {
	code, failure := t.result()
	if code != 0 {
		fmt.Fprintf(w, "srun: error: %s: task %d: %s\n", t.node, t.rank, failure)
	}
	return code
}

func (t *task) result() (code int, failure string) {
	switch {
	case t.exit == nil:
		return 1, "The connection to the node was lost"
	case t.outputErr != nil && t.exit.GetCode() == 0 && t.exit.GetSignal() == 0:
		return 1, "Output was lost: " + t.outputErr.Error()
	case t.exit.GetSignal() != 0:
		return 128 + int(t.exit.GetSignal()), cli.Capitalize(syscall.Signal(t.exit.GetSignal()).String())
	}
	return int(t.exit.GetCode()), fmt.Sprint("Exited with exit code ", t.exit.GetCode())
}
