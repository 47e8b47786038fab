package bench

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Fleet runs the simulated agents in a separate process, so that their CPU time and memory are not
// attributed to the servers.
type Fleet struct {
	Servers []string // gRPC addresses
	Nodes   int
	// CPUProfile is the file for a CPU profile of the agents, or empty.
	CPUProfile string
	// Dir is the directory of the run. It holds the keys if the run is secured.
	Dir string
	// OwnConns gives each agent its own connection even if the run is not secured.
	OwnConns bool
	// Usage makes each agent report the usage of its node and allocations.
	Usage bool
}

// Run keeps the sessions open until in is closed. It writes "ready" to out once all are open, and
// then a line "job server count unix-nanoseconds" for each batch of arrived allocations.
func (f Fleet) Run(ctx context.Context, in io.Reader, out io.Writer) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Leave half of the CPUs to the servers. With more threads, the agents would spend most of
	// their time waking each other for very little work.
	runtime.GOMAXPROCS(max(runtime.NumCPU()/2, 1))
	if f.Nodes <= smallFleetSize {
		debug.SetGCPercent(fleetGC)
	}
	stopProfile, err := profile(f.CPUProfile, "")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stopProfile()) }()
	go func() {
		_, _ = io.Copy(io.Discard, in) // until the parent exits
		cancel()
	}()
	var mu sync.Mutex
	pending := map[arrivalKey]arrivalCount{}
	buffered := bufio.NewWriterSize(out, 1<<16)
	a := newAgents(f.Nodes, len(f.Servers), func(job string, server, n int, at time.Time) {
		mu.Lock()
		defer mu.Unlock()
		key := arrivalKey{job, server}
		pending[key] = arrivalCount{pending[key].n + n, at}
	})
	a.dir, a.ownConns, a.usage = f.Dir, f.OwnConns, f.Usage
	go func() {
		for tick := time.NewTicker(reportInterval); ctx.Err() == nil; <-tick.C {
			mu.Lock()
			for key, a := range pending {
				_, _ = buffered.Write(appendArrival(buffered.AvailableBuffer(), key.job, key.server, a.n, a.at)) // fails only if the parent has exited
			}
			clear(pending)
			_ = buffered.Flush()
			mu.Unlock()
		}
	}()
	return a.run(ctx, f.Servers, func() {
		mu.Lock()
		defer mu.Unlock()
		fmt.Fprintln(buffered, "ready")
	})
}

// reportInterval is the period over which arrivals are batched, because reading them uses CPU time
// in the servers' process. A job's arrivals within one interval all get the latest timestamp.
const reportInterval = 10 * time.Millisecond

// arrivalKey identifies a job and the server through which its allocations arrived.
type arrivalKey struct {
	job    string
	server int
}

// arrivalCount holds the number of arrivals and the time of the latest one.
type arrivalCount struct {
	n  int
	at time.Time
}

func newAgents(nodes, servers int, onArrival func(job string, server, n int, at time.Time)) *agents {
	a := &agents{onArrival: onArrival}
	for i := range nodes {
		a.nodes = append(a.nodes, newNode(i, servers))
	}
	return a
}

// appendArrival appends one line in the format that readArrival parses.
func appendArrival(b []byte, job string, server, n int, at time.Time) []byte {
	b = append(append(b, job...), ' ')
	b = append(strconv.AppendInt(b, int64(server), 10), ' ')
	b = append(strconv.AppendInt(b, int64(n), 10), ' ')
	return append(strconv.AppendInt(b, at.UnixNano(), 10), '\n')
}

func readArrival(line string) (job string, server, n int, at time.Time, err error) {
	job, line, _ = strings.Cut(line, " ")
	for _, dst := range []*int{&server, &n} {
		var field string
		field, line, _ = strings.Cut(line, " ")
		if *dst, err = strconv.Atoi(field); err != nil {
			return "", 0, 0, at, err
		}
	}
	nanos, err := strconv.ParseInt(line, 10, 64)
	return job, server, n, time.Unix(0, nanos), err
}

// A small fleet has a small heap, so it runs with a high GC percentage. Garbage collection then
// takes less CPU time from the servers.
const (
	fleetGC        = 800    // percent
	smallFleetSize = 10_000 // nodes, at about 30 KB each
)

// benchCommand returns a command that runs a `berth bench` subcommand of this program.
func benchCommand(ctx context.Context, args ...string) (*exec.Cmd, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, program, append([]string{"bench"}, args...)...)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // the parent handles Ctrl-C
	cmd.WaitDelay = 5 * time.Second
	return cmd, nil
}

// startFleet starts a Fleet subprocess and reads its reports.
func (r *run) startFleet(ctx context.Context, ready chan<- struct{}) error {
	cmd, err := benchCommand(ctx, "fleet", "-nodes", fmt.Sprint(r.plane.Nodes), "-cpuprofile="+withSuffix(r.plane.CPUProfile, ".agents"),
		"-dir", r.dir, fmt.Sprint("-own-conns=", r.plane.ownConns), fmt.Sprint("-usage=", r.plane.usage), strings.Join(r.addresses, ","))
	if err != nil {
		return err
	}
	stdin, err := cmd.StdinPipe() // closed when this process exits
	if err != nil {
		return err
	}
	cmd.Cancel = stdin.Close
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("starting the simulated agents: %w", err)
	}
	r.fleet.Store(int64(cmd.Process.Pid))
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if lines.Text() == "ready" {
			close(ready)
			continue
		}
		job, server, n, at, err := readArrival(lines.Text())
		if err != nil {
			return fmt.Errorf("invalid report %q from the simulated agents: %w", lines.Text(), err)
		}
		r.recordArrival(job, server, n, at)
	}
	if err := cmd.Wait(); err != nil && ctx.Err() == nil {
		return errors.Join(errors.New("the simulated agents exited unexpectedly"), err)
	}
	return nil
}
