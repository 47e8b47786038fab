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
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server"
	"github.com/berthd/berth/server/fsm"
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
}

// Result holds the measurements of Plane. Rates are measured from the first submission until the
// last allocation is durable. CPU time is measured until every acknowledgement is durable too.
type Result struct {
	Servers         int     `json:"servers"`
	Nodes           int     `json:"nodes"`
	Jobs            int     `json:"jobs"`
	Allocs          int     `json:"allocs"`
	CPUs            int     `json:"cpus"`
	Seconds         float64 `json:"seconds"`
	AllocsPerSecond float64 `json:"allocs_per_second"`
	JobsPerSecond   float64 `json:"jobs_per_second"`
	SettledSeconds  float64 `json:"all_running_seconds"`
	// CPUPerAlloc covers the servers, and also the agents unless Apart is set. PlacedCPUPerAlloc
	// is the part spent until all allocations are durable.
	CPUPerAlloc       float64 `json:"cpu_us_per_alloc"`
	PlacedCPUPerAlloc float64 `json:"cpu_until_durable_us_per_alloc"`
	AgentsCPUPerAlloc float64 `json:"agents_cpu_us_per_alloc"`
	// AllocsPerCPUSecond is the number of allocations per second of server and agent CPU time, so
	// it does not depend on other load on the host. CPUsUsed is the average number of CPUs in use.
	AllocsPerCPUSecond float64 `json:"allocs_per_cpu_second"`
	CPUsUsed           float64 `json:"cpus_used"`

	Opening Opening `json:"opening"`

	SubmitToDurable  Quantiles `json:"submit_to_durable_ms"`
	SubmitToAgent    Quantiles `json:"submit_to_agent_ms"`
	SmallDurable     Quantiles `json:"small_job_submit_to_durable_ms"`
	SmallLegs        Legs      `json:"small_job_legs_ms"`
	SmallJobs        int       `json:"small_jobs"`
	OneSubmitDurable Quantiles `json:"one_submit_to_durable_ms"`
	OneSubmitToAgent Quantiles `json:"one_submit_to_agent_ms"`
	OneAtLeader      Quantiles `json:"one_submit_to_agent_of_leader_ms"`
	OneAtFollower    Quantiles `json:"one_submit_to_agent_of_follower_ms"`
	OneLegs          Legs      `json:"one_legs_ms"`

	LogBytesPerAlloc  float64 `json:"log_bytes_per_alloc"`
	Syncs             uint64  `json:"syncs"`
	HeapBytesPerAlloc float64 `json:"heap_bytes_per_alloc_and_server"`
	RSSBytes          uint64  `json:"rss_bytes"`
	SnapshotPause     float64 `json:"snapshot_pause_ms"`
	SnapshotSeconds   float64 `json:"snapshot_seconds"`
	SnapshotBytes     int64   `json:"snapshot_bytes"`
	RestoreSeconds    float64 `json:"restore_seconds"`
	FailoverSeconds   float64 `json:"failover_seconds"`
	RestartSeconds    float64 `json:"restart_seconds"`
	DoubleGrants      int     `json:"double_grants"`

	// ReportingNodes have usage in the leader's history. UsageEntries were appended to the Raft log
	// while they reported and nothing else happened. Only CompareUsage sets them.
	ReportingNodes int    `json:"reporting_nodes,omitempty"`
	UsageEntries   uint64 `json:"usage_entries,omitempty"`
}

// Opening is the cost of opening all sessions, which includes one log entry to register each node
// and the delivery of its initial assignments.
type Opening struct {
	Seconds       float64 `json:"seconds"`
	CPUPerSession float64 `json:"cpu_us_per_session"`        // all servers
	HeapPerNode   float64 `json:"heap_bytes_per_node"`       // all servers
	AgentsCPU     float64 `json:"agents_cpu_us_per_session"` // simulated agents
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
	result.DoubleGrants = len(fsm.Audit(leader.Store().View()))
	if err := r.measureRestart(ctx, result); err != nil {
		return err
	}
	r.result = result
	return nil
}

// open opens the sessions of all agents.
func (r *run) open(ctx context.Context, group *errgroup.Group) (o Opening, err error) {
	heap, before, began := heapAfterGC(), r.cpu(), time.Now()
	stopProfile, err := profile(r.plane.CPUProfile, ".opening")
	if err != nil {
		return o, err
	}
	if err := r.startAgents(ctx, group); err != nil {
		return o, errors.Join(err, stopProfile())
	}
	took, after := time.Since(began), r.cpu()
	if err := stopProfile(); err != nil {
		return o, fmt.Errorf("stopping the CPU profile: %w", err)
	}
	r.logf("opened %d sessions in %.1f s", r.plane.Nodes, took.Seconds())
	n := float64(r.plane.Nodes)
	return Opening{
		Seconds: took.Seconds(), CPUPerSession: float64((after.servers - before.servers).Microseconds()) / n,
		HeapPerNode: float64(heapAfterGC()-heap) / n, AgentsCPU: float64((after.agents - before.agents).Microseconds()) / n,
	}, nil
}

// measureLoad submits all jobs concurrently and measures until all allocations are running.
func (r *run) measureLoad(ctx context.Context, group *errgroup.Group, leader *server.Server) (*Result, error) {
	heap := heapAfterGC()
	stopProfile, err := profile(r.plane.CPUProfile, "")
	if err != nil {
		return nil, err
	}
	before, began := r.cpu(), time.Now()
	stats := leader.Stats()
	stopSmall := r.submitSmall(ctx, group)
	if err := r.submit(ctx); err != nil {
		return nil, err
	}
	r.logf("submitted %d jobs in %.1f s", r.plane.Jobs, time.Since(began).Seconds())
	if err := r.placed.wait(ctx, r.plane.Allocs); err != nil {
		return nil, fmt.Errorf("waiting for allocations to be durable (%d of %d): %w", r.placed.count(), r.plane.Allocs, err)
	}
	seconds, durable := r.placed.last().Sub(began).Seconds(), r.cpu()
	stopSmall()
	r.logf("%d allocations durable after %.1f s", r.plane.Allocs, seconds)
	if err := r.waitRunning(ctx); err != nil {
		return nil, err
	}
	settled := time.Since(began).Seconds()
	after, cpu := leader.Stats(), r.cpu()
	if err := stopProfile(); err != nil {
		return nil, fmt.Errorf("stopping the CPU profile: %w", err)
	}
	usage, err := memoryOf(os.Getpid())
	if err != nil {
		return nil, err
	}
	n := float64(r.plane.Allocs)
	perAlloc := func(d time.Duration) float64 { return float64(d.Microseconds()) / n }
	busy := durable.servers - before.servers + durable.agents - before.agents
	return &Result{
		AllocsPerCPUSecond: n / busy.Seconds(), CPUsUsed: busy.Seconds() / seconds,
		Servers: r.plane.Servers, Nodes: r.plane.Nodes, Jobs: r.plane.Jobs, Allocs: r.plane.Allocs, CPUs: runtime.NumCPU(),
		Seconds: seconds, AllocsPerSecond: n / seconds, JobsPerSecond: float64(r.plane.Jobs) / seconds, SettledSeconds: settled,
		CPUPerAlloc: perAlloc(cpu.servers - before.servers), PlacedCPUPerAlloc: perAlloc(durable.servers - before.servers), AgentsCPUPerAlloc: perAlloc(cpu.agents - before.agents),
		SubmitToDurable: r.placed.quantiles(), SubmitToAgent: r.arrived.quantiles(),
		SmallDurable: r.small.quantiles(), SmallJobs: r.small.count(), SmallLegs: r.legs.result(smallPrefix),
		LogBytesPerAlloc: float64(after.LogBytes-stats.LogBytes) / n, Syncs: after.LogAppends - stats.LogAppends,
		HeapBytesPerAlloc: float64(heapAfterGC()-heap) / n / float64(r.plane.Servers), RSSBytes: usage.rss,
	}, nil
}

// waitRunning waits until every allocation has reached its agent and is running.
func (r *run) waitRunning(ctx context.Context) error {
	if err := r.arrived.wait(ctx, r.plane.Allocs); err != nil {
		return fmt.Errorf("waiting for allocations to reach their agents (%d of %d): %w", r.arrived.count(), r.plane.Allocs, err)
	}
	if err := r.running.wait(ctx, r.plane.Allocs); err != nil {
		return fmt.Errorf("waiting for allocations to be running (%d of %d): %w", r.running.count(), r.plane.Allocs, err)
	}
	return nil
}

// idleJobCount is the number of single jobs in the idle latency measurement.
const idleJobCount = 200

// measureOne submits one-allocation jobs sequentially.
func (r *run) measureOne(ctx context.Context, result *Result) error {
	placed, arrived, running := r.placed.mark(), r.arrived.mark(), r.running.mark()
	for i := range idleJobCount {
		// Alternate between nodes whose sessions are on the leader and on other servers.
		serverIndex := (int(r.leader.Load()) + i) % r.plane.Servers % r.plane.Nodes
		constraint := &berthv1.Constraint{Attribute: "sim.server", Operator: "=", Value: fmt.Sprint(serverIndex)}
		if err := r.submitJob(ctx, r.addresses[i%len(r.addresses)], fmt.Sprintf(onePrefix+"%03d", i), 1, constraint); err != nil {
			return err
		}
		if err := errors.Join(r.arrived.wait(ctx, arrived+i+1), r.running.wait(ctx, running+i+1)); err != nil {
			return fmt.Errorf("waiting for a single allocation: %w", err)
		}
	}
	result.OneSubmitDurable, result.OneSubmitToAgent = r.placed.quantilesFrom(placed), r.arrived.quantilesFrom(arrived)
	result.OneAtLeader, result.OneAtFollower, result.OneLegs = r.atLeader.quantiles(), r.atFollower.quantiles(), r.legs.result(onePrefix)
	return nil
}

func (r *run) startAgents(ctx context.Context, group *errgroup.Group) error {
	ready := make(chan struct{})
	if r.plane.Apart {
		group.Go(func() error { return r.startFleet(ctx, ready) })
	} else {
		a := newAgents(r.plane.Nodes, r.plane.Servers, r.recordArrival)
		a.dir, a.ownConns, a.usage = r.dir, r.plane.ownConns, r.plane.usage
		group.Go(func() error { return a.run(ctx, r.addresses, func() { close(ready) }) })
	}
	select {
	case <-ready:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("opening %d sessions: %w", r.plane.Nodes, ctx.Err())
	}
}

// recordArrival records allocations that reached an agent through a server.
func (r *run) recordArrival(job string, server, n int, at time.Time) {
	r.legs.update(job, func(j *timeline) { j.arrived = at })
	if strings.HasPrefix(job, smallPrefix) {
		return
	}
	r.arrived.add(job, n, at)
	if strings.HasPrefix(job, onePrefix) {
		byRole := r.atFollower
		if server == int(r.leader.Load()) {
			byRole = r.atLeader
		}
		byRole.add(job, n, at)
	}
}

// Job name prefixes.
const (
	onePrefix   = "one-"
	smallPrefix = "small-"
)

// submitters is the number of concurrent API clients.
const submitters = 16

// submit submits all jobs through all servers.
func (r *run) submit(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(submitters)
	remaining, jobs := r.plane.Allocs, r.plane.Jobs
	for i := range jobs {
		count := remaining / (jobs - i)
		remaining -= count
		group.Go(func() error {
			return r.submitJob(ctx, r.addresses[i%len(r.addresses)], fmt.Sprintf("bench-%06d", i), count)
		})
	}
	return group.Wait()
}

func (r *run) submitJob(ctx context.Context, address, name string, count int, constraints ...*berthv1.Constraint) error {
	conn, err := r.conn(address)
	if err != nil {
		return err
	}
	n := uint32(count)
	job := &berthv1.Job{Name: name, Groups: []*berthv1.Group{{
		Name: "g", Count: &n, DiskMib: 1, Constraints: constraints,
		Tasks: []*berthv1.Task{{Name: "t", Driver: "mock", Resources: &berthv1.Resources{CpuMilli: 10, MemoryMib: 16}}},
	}}}
	now := time.Now()
	r.legs.update(name, func(j *timeline) { j.submitted = now })
	for _, t := range []*tracker{r.placed, r.arrived, r.running, r.small, r.atLeader, r.atFollower} {
		t.recordSubmit(name, now)
	}
	if _, err := berthv1.NewJobServiceClient(conn).RegisterJob(ctx, &berthv1.RegisterJobRequest{Job: job}); err != nil {
		return fmt.Errorf("submitting job %s: %w", name, err)
	}
	return nil
}

func (r *run) conn(address string) (*grpc.ClientConn, error) {
	r.connsMu.Lock()
	defer r.connsMu.Unlock()
	if c := r.conns[address]; c != nil {
		return c, nil
	}
	conn, err := grpc.NewClient("passthrough:///"+address, r.dialOptions...)
	if err != nil {
		return nil, fmt.Errorf("connecting to %s: %w", address, err)
	}
	r.conns[address] = conn
	return conn, nil
}

func (r *run) close() {
	for _, c := range r.conns {
		_ = c.Close()
	}
}
