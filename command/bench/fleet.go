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

// Fleet is the simulated agents in a process of their own, so that their CPU time and
// memory are not the servers'.
type Fleet struct {
	Servers []string // addresses of gRPC
	Nodes   int
	// CPUProfile takes a profile of the agents. Empty: none.
	CPUProfile string
	// Dir is the directory of the run. It holds the keys if the run is secured.
	Dir string
	// OwnConns gives each agent its own connection even if the run is not secured.
	OwnConns bool
}

// Run holds the sessions until in ends, and writes what happens to out: "ready" once all
// are open, then for allocations that have come "job server number unix-nanoseconds".
func (f Fleet) Run(ctx context.Context, in io.Reader, out io.Writer) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Half of the processors, for the servers want all of them: on more, the agents would spend their time on waking
	// each other up for the little that a message takes.
	runtime.GOMAXPROCS(max(runtime.NumCPU()/2, 1))
	if f.Nodes <= fewAgents {
		debug.SetGCPercent(fleetGC)
	}
	stopProfile, err := profile(f.CPUProfile, "")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stopProfile()) }()
	go func() {
		_, _ = io.Copy(io.Discard, in) // until the bench ends, however it does
		cancel()
	}()
	var mu sync.Mutex
	come := map[arrival]arrived{}
	buffered := bufio.NewWriterSize(out, 1<<16)
	a := newAgents(f.Nodes, len(f.Servers), func(job string, server, n int, at time.Time) {
		mu.Lock()
		defer mu.Unlock()
		of := arrival{job, server}
		come[of] = arrived{come[of].n + n, at}
	})
	a.dir, a.ownConns = f.Dir, f.OwnConns
	go func() {
		for tick := time.NewTicker(tellEvery); ctx.Err() == nil; <-tick.C {
			mu.Lock()
			for of, a := range come {
				_, _ = buffered.Write(appendArrival(buffered.AvailableBuffer(), of.job, of.server, a.n, a.at)) // without a reader there is no bench
			}
			clear(come)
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

// tellEvery is how often arrivals are told, and not for each agent: the servers' CPU time is what reads
// them. Those of a job within that time count as having come with the last.
const tellEvery = 10 * time.Millisecond

// arrival is what has come of a job to agents with their session at a server.
type arrival struct {
	job    string
	server int
}

// arrived says how many allocations have come, and when the last did.
type arrived struct {
	n  int
	at time.Time
}

func newAgents(nodes, servers int, seen func(job string, server, n int, at time.Time)) *agents {
	a := &agents{seen: seen}
	for i := range nodes {
		a.nodes = append(a.nodes, newNode(i, servers))
	}
	return a
}

// appendArrival appends a line of what has come; readArrival reads it.
func appendArrival(b []byte, job string, server, n int, at time.Time) []byte {
	b = append(append(b, job...), ' ')
	b = append(strconv.AppendInt(b, int64(server), 10), ' ')
	b = append(strconv.AppendInt(b, int64(n), 10), ' ')
	return append(strconv.AppendInt(b, at.UnixNano(), 10), '\n')
}

func readArrival(line string) (job string, server, n int, at time.Time, err error) {
	job, line, _ = strings.Cut(line, " ")
	for _, to := range []*int{&server, &n} {
		var word string
		word, line, _ = strings.Cut(line, " ")
		if *to, err = strconv.Atoi(word); err != nil {
			return "", 0, 0, at, err
		}
	}
	nanos, err := strconv.ParseInt(line, 10, 64)
	return job, server, n, time.Unix(0, nanos), err
}

// The heap of few simulated agents is little and may grow a while: their garbage must not
// take the machine from the servers.
const (
	fleetGC   = 800    // per cent
	fewAgents = 10_000 // some 30 KB each
)

// self is another process of this program, for a command of "berth bench".
func self(ctx context.Context, args ...string) (*exec.Cmd, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, program, append([]string{"bench"}, args...)...)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C is for the bench, which ends it
	cmd.WaitDelay = 5 * time.Second
	return cmd, nil
}

// startFleet starts this program as a Fleet and follows what it says.
func (r *run) startFleet(ctx context.Context, ready chan<- struct{}) error {
	cmd, err := self(ctx, "fleet", "-nodes", fmt.Sprint(r.plane.Nodes), "-cpuprofile="+added(r.plane.CPUProfile, ".agents"),
		"-dir", r.dir, fmt.Sprint("-own-conns=", r.plane.ownConns), strings.Join(r.address, ","))
	if err != nil {
		return err
	}
	stdin, err := cmd.StdinPipe() // closed when this process ends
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
			return fmt.Errorf("the simulated agents said %q: %w", lines.Text(), err)
		}
		r.seen(job, server, n, at)
	}
	if err := cmd.Wait(); err != nil && ctx.Err() == nil {
		return errors.Join(errors.New("the simulated agents have ended by themselves"), err)
	}
	return nil
}
