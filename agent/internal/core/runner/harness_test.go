package runner

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/agent/internal/core/discovery"
	"github.com/berthd/berth/agent/internal/core/health"
	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/core/store"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/mock"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// node is an agent's disk and host, which survive agent restarts.
type node struct {
	drainer func() Drainer
	address atomic.Value // replaces the node's address

	t        *testing.T
	dir      string
	host     *mock.Host
	reports  *reports
	rebooted bool
	hooks    []hook.Hook
	layerDir string // the writable layer of every task
	volume   instanceVolume

	// State of the current agent.
	m      *Manager
	store  *store.Store
	driver *recorder
	cancel context.CancelFunc
	done   chan struct{}
	fault  func(point string) error
	onNode func() // called once, when the runner next reads its node

	answers sync.Map // topic -> *berthv1.Known; missing topics do not exist
	catalog *discovery.Catalog

	takeOver func(ctx context.Context, alloc string) (Talk, error)

	probes sync.Map // check name -> health.Outcome; missing checks pass
}

func newNode(t *testing.T) *node {
	return &node{t: t, dir: t.TempDir(), host: mock.NewHost(), reports: &reports{last: map[string]*berthv1.AllocStatusUpdate{}}}
}

// start starts an agent.
func (n *node) start() {
	n.t.Helper()
	n.load()
	n.run()
}

// load creates an agent without running it.
func (n *node) load() {
	n.t.Helper()
	log := slog.New(slog.NewTextHandler(n.t.Output(), nil))
	st, err := store.Open(filepath.Join(n.dir, "agent"), log)
	if err != nil {
		n.t.Fatal(err)
	}
	n.store = st
	n.driver = &recorder{Driver: mock.New(n.host), layerDir: n.layerDir, pids: map[string][]int{}, last: map[string]*drivers.Task{}}
	n.catalog = discovery.New()
	n.m = New(Config{
		Drainer: n.drainer,
		Store:   st, Layout: Layout{Data: n.dir, Secrets: n.dir + "/run/node/secrets"}, Reporter: n.reports, Log: log, Rebooted: n.rebooted,
		Driver: func(name string) drivers.Driver {
			switch name {
			case "mock":
				return n.driver
			case "container":
				return puller{n.driver}
			case "bare": // a driver without optional capabilities
				return bare{n.driver}
			}
			return nil
		},
		Node: func() *berthv1.Node {
			if hook := n.onNode; hook != nil {
				n.onNode = nil
				hook()
			}
			node := testNode(st.NodeID())
			if address, ok := n.address.Load().(string); ok {
				node.Address = address
			}
			return node
		},
		Fault:   func(p string) error { return n.faultAt(p) },
		Catalog: n.catalog, Hooks: n.hooks, TakeOver: n.takeOver,
		Prober: n.prober, Volumes: n,
	})
	if err := n.m.Restore(); err != nil {
		n.t.Fatal(err)
	}
}

type bare struct{ drivers.Driver }

func (b bare) Info() drivers.Info { return drivers.Info{Name: "bare"} }

// run runs the agent that load created.
func (n *node) run() {
	ctx, cancel := context.WithCancel(context.Background())
	n.cancel, n.done = cancel, make(chan struct{})
	go func() {
		defer close(n.done)
		_ = n.m.Run(ctx)
	}()
	go n.serveDiscovery(ctx, n.catalog)
}

// serveDiscovery plays the servers' side of discovery.
func (n *node) serveDiscovery(ctx context.Context, c *discovery.Catalog) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.Changed():
		}
		for _, topic := range c.Topics() {
			c.Know(n.answer(topic))
		}
	}
}

func (n *node) answer(topic *berthv1.Topic) *berthv1.Known {
	if k, ok := n.answers.Load(topic.Key()); ok {
		return k.(*berthv1.Known)
	}
	return &berthv1.Known{Topic: topic}
}

// setTopic sets a topic's data.
func (n *node) setTopic(k *berthv1.Known) {
	n.answers.Store(k.GetTopic().Key(), k)
	n.catalog.Know(k)
}

// prober runs script checks for real, and returns preset outcomes for the others.
func (n *node) prober(c *berthv1.Check, t health.Target) health.Prober {
	if health.Type(c) == "script" || t.Address == "" {
		return n.m.checks.Prober(c, t)
	}
	return probeFunc(func(context.Context) health.Outcome {
		if o, ok := n.probes.Load(c.GetName()); ok {
			return o.(health.Outcome)
		}
		return health.Outcome{OK: true, Output: "fine"}
	})
}

type probeFunc func(context.Context) health.Outcome

func (f probeFunc) Probe(ctx context.Context) health.Outcome { return f(ctx) }

func (n *node) faultAt(p string) error {
	if n.fault == nil {
		return nil
	}
	return n.fault(p)
}

// end stops the agent. Workloads keep running.
func (n *node) end() {
	n.cancel()
	<-n.done
	if err := n.store.Close(); err != nil {
		n.t.Error(err)
	}
}

// restart restarts the agent.
func (n *node) restart() {
	n.end()
	n.start()
}

// reboot restarts the host, and the agent without its faults.
func (n *node) reboot() {
	n.end()
	n.host.Reboot()
	n.rebooted, n.fault = true, nil
	n.start()
}

// crashAfterStart is a fault that stops the agent once the driver has started a task, before that is recorded.
func crashAfterStart(point string) error {
	if point == "started" {
		return errCrash
	}
	return nil
}

func (n *node) assign(as *berthv1.Assignments) {
	n.t.Helper()
	if err := n.m.Apply(as); err != nil {
		n.t.Fatal(err)
	}
}

// status waits until all goroutines are idle, and returns the allocation's report.
func (n *node) status(id string) *berthv1.AllocStatusUpdate {
	synctest.Wait()
	n.reports.mu.Lock()
	defer n.reports.mu.Unlock()
	return n.reports.last[id]
}

func (n *node) want(id string, status berthv1.Alloc_Status) *berthv1.AllocStatusUpdate {
	n.t.Helper()
	u := n.status(id)
	if u.GetStatus() != status || u == nil {
		n.t.Fatalf("alloc %s is %v (%s), want %v\n%v", id, u.GetStatus(), u.GetStatusReason(), status, u)
	}
	return u
}

// reports keeps the newest report of each alloc.
type reports struct {
	mu        sync.Mutex
	last      map[string]*berthv1.AllocStatusUpdate
	forgotten []string
	all       []reported
	onReport  func(*berthv1.AllocStatusUpdate) // called for each report; may be nil
}

type reported struct {
	*berthv1.AllocStatusUpdate
	at     time.Time
	urgent bool
}

func (r *reports) Report(u *berthv1.AllocStatusUpdate, urgent bool) {
	if r.onReport != nil {
		r.onReport(u)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last[u.GetAllocId()] = u
	r.all = append(r.all, reported{u, time.Now(), urgent})
}

// since returns the reports received since a time.
func (r *reports) since(at time.Time) []reported {
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	var list []reported
	for _, u := range r.all {
		if !u.at.Before(at) {
			list = append(list, u)
		}
	}
	return list
}

func (r *reports) Forget(id string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgotten = append(r.forgotten, id)
}

// recorder records every task start, across agent restarts.
type recorder struct {
	*mock.Driver
	layerDir string

	mu   sync.Mutex
	pids map[string][]int
	last map[string]*drivers.Task
	fail error         // error for Update to return; nil runs the real one
	slow time.Duration // duration of Update
	// observe reports task conditions; nil uses the mock driver's.
	observe func(ctx context.Context, report func(drivers.Condition)) error
}

func (r *recorder) Observe(ctx context.Context, id string, report func(drivers.Condition)) error {
	if r.observe != nil {
		return r.observe(ctx, report)
	}
	return r.Driver.Observe(ctx, id, report)
}

func (r *recorder) Start(ctx context.Context, t *drivers.Task) (*drivers.Handle, error) {
	h, err := r.Driver.Start(ctx, t)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last[t.ID] = t
	if err == nil {
		h.LayerDir = r.layerDir
		r.pids[t.ID] = append(r.pids[t.ID], h.PID)
	}
	return h, err
}

func (r *recorder) Update(ctx context.Context, t *drivers.Task) error {
	r.mu.Lock()
	r.last[t.ID] = t
	fail, slow := r.fail, r.slow
	r.mu.Unlock()
	time.Sleep(slow)
	if fail != nil {
		return fail
	}
	return r.Driver.Update(ctx, t)
}

// refuse sets the result of later Update calls, and clears the recorded ones.
func (r *recorder) refuse(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.fail = err
	clear(r.last)
}

// Wait reports a task as lost if its environment sets LOST.
func (r *recorder) Wait(ctx context.Context, id string) (*drivers.Exit, error) {
	exit, err := r.Driver.Wait(ctx, id)
	if t := r.task(id); err == nil && t != nil && t.Env["LOST"] != "" {
		exit = &drivers.Exit{Signal: 9, Lost: true, At: exit.At}
	}
	return exit, err
}

func (r *recorder) task(id string) *drivers.Task {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.last[id]
}

func testNode(id string) *berthv1.Node {
	return &berthv1.Node{
		Id: id, Name: "n1", Pool: "default", Arch: "amd64", Address: "10.0.0.1",
		Attributes: map[string]string{"kernel.version": "6.1", "node.rack": "r7", "node.region": "eu"},
		Meta:       map[string]string{"zone": "z1"},
		Hardware: &berthv1.Hardware{Cells: []*berthv1.Cell{
			{Id: 0, Cores: []string{"0,4", "1,5"}, MemoryMib: 1024, ReservedCpus: "0,4"},
			{Id: 1, Cores: []string{"2,6", "3,7"}, MemoryMib: 1024},
		}},
	}
}

// jobOf returns a job with one group "g", whose tasks have these mock configs by name.
func jobOf(kind berthv1.Job_Type, tasks map[string]map[string]any) *berthv1.Job {
	g := &berthv1.Group{Name: "g"}
	for _, name := range slices.Sorted(maps.Keys(tasks)) {
		g.Tasks = append(g.Tasks, &berthv1.Task{Name: name, Driver: "mock", Config: mustStruct(tasks[name])})
	}
	return &berthv1.Job{Namespace: "default", Name: "j", Version: 1, Type: kind, Groups: []*berthv1.Group{g}}
}

func mustStruct(m map[string]any) *structpb.Struct {
	s, err := structpb.NewStruct(m)
	if err != nil {
		panic(err)
	}
	return s
}

func allocOf(job *berthv1.Job, id string) *berthv1.Alloc {
	return &berthv1.Alloc{Id: id, Namespace: job.GetNamespace(), Job: job.GetName(), JobVersion: job.GetVersion(), Group: "g"}
}

func complete(rev uint64, job *berthv1.Job, allocs ...*berthv1.Alloc) *berthv1.Assignments {
	as := &berthv1.Assignments{Complete: true, ResultsIn: rev, Allocs: allocs}
	if job != nil {
		as.Jobs = []*berthv1.Job{job}
	}
	return as
}

func restart(attempts uint32, delay time.Duration, mode string) *berthv1.RestartPolicy {
	return &berthv1.RestartPolicy{Attempts: &attempts, Delay: durationpb.New(delay), Mode: mode, Interval: durationpb.New(10 * time.Minute)}
}

var errCrash = fmt.Errorf("crash")
