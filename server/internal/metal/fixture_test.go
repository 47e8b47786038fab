package metal

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/plan"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/keyring"
)

// fixture is a leader in virtual time: the real FSM, plan loop and controller. The test plays the
// conductors, and keeps the content of the disks.
type fixture struct {
	*Controller
	t     *testing.T
	store *state.Store
	fsm   *fsm.FSM
	stop  func() // ends the term

	mu    sync.Mutex
	index uint64

	hardware map[string]*berthv1.MachineInventory // by machine name
	content  map[string]string                    // by disk serial; empty: blank
	done     []string                             // executed operations
}

func inBubble(t *testing.T, test func(*fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t, store: state.New(), hardware: map[string]*berthv1.MachineInventory{}, content: map[string]string{}}
		f.fsm = fsm.New(f.store, func(err error) { t.Error(err) })
		f.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ClusterCreated{ClusterCreated: &berthv1.ClusterCreated{ClusterId: "c"}}})
		f.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: 2}}})
		f.image("debian", "1")
		f.image("ubuntu", "2")
		log := slog.New(slog.DiscardHandler)
		f.Controller = New(Config{
			Store: f.store, Log: log, Propose: f.Propose, Keyring: keyring.New(keyring.Config{Store: f.store}),
			VerifyLeader: func(context.Context) error { return nil },
			JoinToken: func(context.Context) (*berthv1.IssueMachineTokenResponse, error) {
				return &berthv1.IssueMachineTokenResponse{Secret: "token"}, nil
			},
		})
		f.lead()
		defer func() { f.stop() }()
		test(f)
	})
}

// lead starts a term of leadership.
func (f *fixture) lead() {
	ctx, cancel := context.WithCancel(f.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { f.Run(ctx) })
	wg.Go(func() { _ = plan.New(plan.Config{Store: f.store, Proposer: f, Logger: f.cfg.Log}).Run(ctx) })
	f.stop = func() { cancel(); wg.Wait() }
	synctest.Wait()
}

func (f *fixture) Propose(_ context.Context, e *berthv1.LogEntry) (fsm.Result, error) {
	data, err := fsm.Encode(e)
	if err != nil {
		return fsm.Result{}, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.index++
	return f.fsm.Apply(&raft.Log{Index: f.index, Data: data}).(fsm.Result), nil
}

func (f *fixture) Enqueue(ctx context.Context, e *berthv1.LogEntry) func() (fsm.Result, error) {
	result, err := f.Propose(ctx, e)
	return func() (fsm.Result, error) { return result, err }
}

func (f *fixture) apply(e *berthv1.LogEntry) {
	f.t.Helper()
	result, err := f.Propose(f.t.Context(), fsm.NewEntry(time.Now(), func(n *berthv1.LogEntry) { n.Fact = e.GetFact() }))
	f.must(err)
	f.must(result.Err)
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) contains(got any, want string) {
	f.t.Helper()
	if text := fmt.Sprint(got); !strings.Contains(text, want) {
		f.t.Fatalf("got %s, want it to contain %q", text, want)
	}
}

func (f *fixture) equal(got any, want string) {
	f.t.Helper()
	if text := fmt.Sprint(got); text != want {
		f.t.Fatalf("got  %s\nwant %s", text, want)
	}
}

func errorOf[T any](_ T, err error) error { return err }

func (f *fixture) sleep(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (f *fixture) image(name, digit string) {
	f.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ImageRegistered{ImageRegistered: &berthv1.ImageRegistered{Image: &berthv1.Image{
		Name: name, Digest: "sha256:" + strings.Repeat(digit, 64), Format: "raw", Arch: "amd64", VirtualSize: 2 << 30,
	}}}})
}

func (f *fixture) agent(name string) string {
	id := uuid.NewString()
	f.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_NodeRegistered{NodeRegistered: &berthv1.NodeRegistered{Node: &berthv1.Node{
		Id: id, Name: name, Arch: "amd64", Attributes: map[string]string{"storage.nfs": "true"},
		Drivers:  []*berthv1.DriverInfo{{Name: "mock", Healthy: true}, {Name: "qemu", Healthy: true}},
		Hardware: &berthv1.Hardware{DiskMib: 9000, Cells: []*berthv1.Cell{{Cores: []string{"0", "1"}, MemoryMib: 4096}}},
	}}}})
	return id
}

// testConductor keeps its lease and its orders current until it is killed.
type testConductor struct {
	f    *fixture
	node string
	kill func()

	mu     sync.Mutex
	orders map[string]*berthv1.MachineOrder
	until  time.Time // end of the lease
}

func (f *fixture) conductor(name, zone string) *testConductor {
	c := &testConductor{f: f, node: f.agent(name), orders: map[string]*berthv1.MachineOrder{}}
	ctx, cancel := context.WithCancel(f.t.Context())
	c.kill = cancel
	go func() {
		known := map[string]uint64{}
		for ctx.Err() == nil {
			sent := time.Now()
			resp, err := f.Sync(ctx, &berthv1.SyncMachinesRequest{NodeId: c.node, InstanceId: name, Zone: zone, Known: known})
			if err != nil {
				select {
				case <-time.After(time.Second):
				case <-ctx.Done():
				}
				continue
			}
			c.mu.Lock()
			c.until = sent.Add(resp.GetLease().AsDuration())
			for _, id := range resp.GetRemoved() {
				delete(c.orders, id)
				delete(known, id)
			}
			for _, o := range resp.GetOrders() {
				c.orders[o.GetMachine().GetId()], known[o.GetMachine().GetId()] = o, o.GetMachine().GetOrderRevision()
			}
			c.mu.Unlock()
		}
	}()
	f.t.Cleanup(func() { time.Sleep(time.Second) })
	f.sleep(time.Second)
	return c
}

// order returns the conductor's order for a machine, or nil if it may not act on it.
func (c *testConductor) order(name string) *berthv1.MachineOrder {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Now().After(c.until) {
		return nil
	}
	return c.orders[c.f.machine(name).GetId()]
}

func (c *testConductor) send(o *berthv1.MachineOrder, q *berthv1.ReportMachineRequest) error {
	m := o.GetMachine()
	q.NodeId, q.MachineId, q.Epoch, q.OperationId = c.node, m.GetId(), m.GetEpoch(), m.GetOperation().GetId()
	return c.f.Report(c.f.t.Context(), q)
}

func (c *testConductor) fail(name, stage string) {
	c.f.t.Helper()
	c.f.must(c.send(c.order(name), &berthv1.ReportMachineRequest{Result: berthv1.ReportMachineRequest_failed,
		Failure: &berthv1.MachineFailure{Stage: stage, Problem: &berthv1.Problem{Reason: "no answer"}, Console: bytes.Repeat([]byte("x"), 64<<10)}}))
	c.f.sleep(time.Second)
}

// step executes a machine's operation, and reports whether there was one.
func (c *testConductor) step(name string) bool {
	f, o := c.f, c.order(name)
	op := o.GetMachine().GetOperation()
	if op == nil {
		return false
	}
	running := &berthv1.ReportMachineRequest{Progress: &berthv1.MachineProgress{Step: "working", DisksWritten: op.Destructive()}}
	if op.GetKind() == berthv1.MachineOperation_inspect || op.GetKind() == berthv1.MachineOperation_clean {
		running.Inventory = f.hardware[name]
		for _, d := range running.GetInventory().GetDisks() {
			d.Blank = f.content[d.GetSerial()] == ""
		}
	}
	f.must(c.send(o, running))
	text := name + " " + op.GetKind().String()
	for _, d := range op.GetDisks() {
		text += " " + d.GetDisk().GetSerial()
		if f.content[d.GetDisk().GetSerial()] = ""; d.GetAction() == berthv1.MachineDiskAction_write_image {
			f.content[d.GetDisk().GetSerial()] = o.GetMachine().GetOwner().GetJob()
		}
	}
	f.done = append(f.done, text)
	if f.machine(name).Busy() {
		for range 2 { // as after a lost reply
			f.must(c.send(o, &berthv1.ReportMachineRequest{Result: berthv1.ReportMachineRequest_succeeded}))
		}
	}
	return true
}

// work executes operations until none has come up for 30 s, and returns them.
func (c *testConductor) work() string {
	for idle := 0; idle < 15; idle++ {
		c.f.sleep(2 * time.Second)
		for m := range c.f.store.View().Machines("") {
			if c.step(m.GetName()) {
				idle = 0
			}
		}
	}
	done := strings.Join(c.f.done, ", ")
	c.f.done = nil
	return done
}

// enroll adds a machine with a small root disk NAME-root and a large disk NAME-data.
func (f *fixture) enroll(name string, gib uint64, mode string) {
	f.t.Helper()
	n := len(f.hardware) + 1
	f.hardware[name] = &berthv1.MachineInventory{
		Arch: "amd64", Firmware: "bios", Hardware: &berthv1.Hardware{Cells: []*berthv1.Cell{{Cores: []string{"0", "1"}, MemoryMib: gib << 10}}},
		Disks: []*berthv1.MachineDisk{
			{Name: "sda", Serial: name + "-data", SizeBytes: 900 << 30, Type: "hdd"}, {Name: "nvme0n1", Serial: name + "-root", SizeBytes: 100 << 30, Type: "nvme"},
		},
		Nics: []*berthv1.MachineNic{
			{Name: "eth0", Mac: fmt.Sprintf("02:00:00:00:00:%02x", n)},
			{Name: "eth1", Mac: fmt.Sprintf("02:00:00:00:01:%02x", n), Neighbor: &berthv1.LldpNeighbor{SystemName: "tor-b", PortId: "Eth1/7"}},
		},
	}
	f.must(errorOf(f.Enroll(f.t.Context(), &berthv1.EnrollMachineRequest{Name: name, Password: "hunter2", Mode: mode, Spec: &berthv1.MachineSpec{
		Bmc: "ipmi://bmc-" + name + ".invalid", BootMac: f.hardware[name].GetNics()[0].GetMac(), HostNode: "host-" + name, Meta: map[string]string{"ip": fmt.Sprint("10.0.0.", n)},
	}})))
}

func (f *fixture) machine(name string) *berthv1.Machine { return f.store.View().MachineNamed(name) }

func (f *fixture) operate(name string, q *berthv1.OperateMachineRequest) error {
	defer f.sleep(time.Second)
	return errorOf(f.Operate(f.t.Context(), f.machine(name).GetId(), q))
}

func (f *fixture) do(name, action string) error {
	return f.operate(name, &berthv1.OperateMachineRequest{Action: action})
}

const smallest = "root_disk { pick = \"smallest\" }\n"

// job returns the next version of a job with one metal group.
func (f *fixture) job(name, group, config string) *berthv1.Job {
	f.t.Helper()
	return f.parse(fmt.Sprintf("job %q {\n group \"g\" {\n %s\n task \"os\" {\n driver = \"metal\"\n config {\n %s\n }\n }\n }\n}", name, group, config))
}

func (f *fixture) parse(spec string) *berthv1.Job {
	f.t.Helper()
	job, err := jobspec.Parse([]byte(spec), jobspec.Options{})
	f.must(err)
	job = jobspec.Canonicalize(job)
	job.Version = f.store.View().Job("default", job.GetName()).GetVersion() + 1
	return job
}

func (f *fixture) submit(job *berthv1.Job) {
	f.t.Helper()
	f.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{Job: job, Evaluation: evaluationOf(job.GetName())}}})
	f.sleep(2 * time.Second)
}

func evaluationOf(job string) *berthv1.Evaluation {
	return &berthv1.Evaluation{Id: uuid.NewString(), Namespace: "default", Job: job}
}

func (f *fixture) stopJob(name string, discard bool) {
	f.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_JobStopped{JobStopped: &berthv1.JobStopped{
		Namespace: "default", Job: name, Purge: discard, Discard: discard, Evaluation: evaluationOf(name),
	}}})
	f.sleep(2 * time.Second)
}

// allocs describes a job's allocations that have not ended, as "INDEX@NODE STATUS".
func (f *fixture) allocs(job string) (all []string) {
	for a := range f.store.View().AllocsByJob("default", job) {
		if !a.Ended() {
			all = append(all, fmt.Sprintf("%d@%s %s", a.GetIndex(), a.GetNodeName(), a.GetStatus()))
		}
	}
	slices.Sort(all)
	return all
}

func (f *fixture) explain(job *berthv1.Job) string {
	outcomes, err := plan.DryRun(f.store.View(), job, time.Now())
	f.must(err)
	return outcomes[0].GetExplanation().String()
}

func (f *fixture) snapshot() []byte {
	var b bytes.Buffer
	f.must(f.store.View().Write(&b))
	return b.Bytes()
}

func (f *fixture) restore(snapshot []byte) {
	restored, err := state.Read(bytes.NewReader(snapshot))
	f.must(err)
	Distrust(restored)
	var b bytes.Buffer
	f.must(restored.View().Write(&b))
	f.stop()
	f.must(f.fsm.Restore(io.NopCloser(&b)))
	f.index += 2
	f.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_NodesChanged{NodesChanged: &berthv1.NodesChanged{}}})
	f.lead()
}
