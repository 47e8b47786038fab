// Package bench implements the `berth bench` commands, which help to size a cluster. `bench plane`
// starts real servers with on-disk stores, opens sessions for simulated agents, submits jobs
// through the API, and waits until every allocation is durable and has reached its agent. The
// other benchmarks run real tasks on an agent.
package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/berthd/berth/server"
	"github.com/berthd/berth/server/inspect"
)

// Plane configures the control plane benchmark.
type Plane struct {
	Servers, Nodes, Allocs, Jobs int
	// Dir holds the servers' data. It should be on the kind of disk that production servers use.
	Dir string
	// Timeout bounds the whole run.
	Timeout time.Duration
	// Apart runs the simulated agents in a separate process.
	Apart bool
	// CPUProfile is the file for a CPU profile of the servers under load, or empty. The agents'
	// profile gets the suffix ".agents".
	CPUProfile string
	// Log receives the servers' logs. If it is nil, they are discarded.
	Log slog.Handler
	// Progress receives progress messages. It may be io.Discard.
	Progress io.Writer
	// Secured turns on mTLS, tokens and the audit log.
	Secured bool

	usage    bool // agents report usage
	noRecord bool // servers keep no history
	loadOnly bool // end when all allocations run
	rateOnly bool // end with measureUsage instead of latencies and restarts
	ownConns bool // each agent has its own connection; implied by Secured

	configure *func(*server.Config) // changes the settings of each server; the pointer keeps Plane comparable
	// client runs from the start of the load until the end of the run. It may be nil.
	client *func(context.Context, *run) error
}

// Run runs the benchmark, stops everything that it started and deletes its data.
func (p Plane) Run(ctx context.Context) (*Result, error) {
	if p.Servers < 1 || p.Nodes < 1 || p.Jobs < 1 || p.Allocs < p.Jobs {
		return nil, errors.New("bench plane needs at least one server, one node, one job, and an allocation for each job")
	}
	server.TuneGC()
	dir, err := os.MkdirTemp(p.Dir, "berth-bench-")
	if err != nil {
		return nil, fmt.Errorf("creating the servers' data directory: %w", err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	ctx, cancel := context.WithTimeout(ctx, p.Timeout)
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	run := &run{plane: p, dir: dir, placed: newTracker(), arrived: newTracker(), running: newTracker(), small: newTracker(), legs: newLegs(),
		atLeader: newTracker(), atFollower: newTracker(), conns: map[string]*grpc.ClientConn{}}
	defer run.close()
	group.Go(func() error {
		defer cancel()
		return run.measure(ctx, group)
	})
	err = group.Wait()
	if run.result == nil {
		if err == nil {
			err = ctx.Err()
		}
		return nil, fmt.Errorf("measuring: %w", err)
	}
	return run.result, nil
}

// run is the state of one benchmark run.
type run struct {
	plane     Plane
	servers   []*server.Server
	addresses []string // gRPC addresses, by server
	conns     map[string]*grpc.ClientConn
	connsMu   sync.Mutex
	placed    *tracker // allocations that are durable
	arrived   *tracker // allocations that reached their agent
	running   *tracker // allocations whose agent's acknowledgement is durable
	small     *tracker // durable small jobs under load
	legs      *legs    // timelines of one-allocation jobs
	// atLeader and atFollower track single jobs by the role of their agent's server.
	atLeader, atFollower *tracker
	leader               atomic.Int32         // index of the leader
	ports                [][]string           // by server
	stops                []context.CancelFunc // by server
	exited               []chan struct{}
	dir                  string
	fleet                atomic.Int64 // PID, or 0 if the agents are in this process
	result               *Result
	dialOptions          []grpc.DialOption // of the API client
}

// dirOf returns the data directory of server i.
func (r *run) dirOf(i int) string { return filepath.Join(r.dir, fmt.Sprint("s", i+1)) }

func (r *run) logf(format string, args ...any) { fmt.Fprintf(r.plane.Progress, format+"\n", args...) }

func (r *run) measure(ctx context.Context, group *errgroup.Group) error {
	if err := r.createCredentials(); err != nil {
		return err
	}
	for i := range r.plane.Servers {
		if err := r.startServer(ctx, group, r.dirOf(i)); err != nil {
			return err
		}
	}
	leader, err := r.waitLeader(ctx)
	if err != nil {
		return err
	}
	if err := r.importToken(ctx); err != nil {
		return err
	}
	r.logf("started %d servers", r.plane.Servers)
	opening, err := r.open(ctx, group)
	if err != nil {
		return err
	}
	group.Go(func() error { return r.watchPlacements(ctx, leader) })
	if r.plane.client != nil {
		group.Go(func() error { return (*r.plane.client)(ctx, r) })
	}
	result, err := r.measureLoad(ctx, group, leader)
	if err != nil {
		return err
	}
	if result.Opening = opening; r.plane.loadOnly {
		r.result = result
		return nil
	}
	if r.plane.rateOnly { // also without reports, so that every run starts after the same pause
		if err := r.measureUsage(ctx, leader, result); err != nil {
			return err
		}
		r.result = result
		return nil
	}
	if err := r.measureOne(ctx, result); err != nil {
		return err
	}
	result.DoubleGrants = len(inspect.Audit(leader.Store().View()))
	if err := r.measureRestart(ctx, result); err != nil {
		return err
	}
	r.result = result
	return nil
}
