package remediation

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/nodeops"
)

const (
	fault    = "disk-broken"
	bootTime = 40 // seconds
	// ladder is a policy with every step that acts on a host.
	ladder = `after {seconds: 20} stable_for {seconds: 20} allow_wipe: true
		rules { conditions: "disk-broken"
			steps {action: "restart" component: "disks" wait {seconds: 10}}
			steps {action: "reboot" timeout {seconds: 60} wait {seconds: 10}}
			steps {action: "power-cycle" timeout {seconds: 60} wait {seconds: 10}}
			steps {action: "reinstall" timeout {seconds: 60} wait {seconds: 10}}
			steps {action: "quarantine"} }
		rules { conditions: "node-silent" steps {action: "power-cycle" timeout {seconds: 60}} }`
)

// host is a simulated host with its agent and BMC.
type host struct {
	id, name, rack string
	boots, booting int // booting counts down in seconds
	since          *timestamppb.Timestamp
	cure           string // the action that ends the fault
	dead           bool
	hangs          bool // a reboot by the agent never ends
	busy           bool // its drain never completes
	server         bool
	serverDown     bool
	needed         bool // the storage cannot spare it
	unreachable    bool // requests to its agent and BMC fail
	keys           map[string]bool
	actions        []string
}

// fleet runs the controller on a real FSM in virtual time, and checks the invariants of every change.
type fleet struct {
	t          *testing.T
	store      *state.Store
	fsm        *fsm.FSM
	records    *Records
	controller *Controller
	stop       func()
	policy     *berthv1.Remediation

	mu      sync.Mutex
	index   uint64
	hostsMu sync.Mutex
	hosts   []*host
	// loseReplies makes every request fail after it has taken effect.
	loseReplies bool
	// checked lists the requested cluster checks, as "NAME NODE".
	checked sync.Map
}

func inFleet(t *testing.T, nodes int, policy string, test func(*fleet)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fleet{t: t, store: state.New()}
		f.fsm = fsm.New(f.store, func(err error) { t.Error(err) })
		f.write(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ClusterCreated{ClusterCreated: &berthv1.ClusterCreated{ClusterId: "c"}}})
		f.write(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: berthv1.FeatureLevel()}}})
		for i := range nodes {
			h := &host{id: fmt.Sprint("id", i), name: fmt.Sprint("n", i), rack: fmt.Sprint("r", i%3), keys: map[string]bool{}}
			f.hosts = append(f.hosts, h)
			f.register(h)
		}
		if policy != "" {
			f.policy = &berthv1.Remediation{}
			f.must(prototext.Unmarshal([]byte(policy), f.policy))
			jobspec.ApplyDefaults(f.policy)
			f.must(fleetkind.Remediation.Validate(f.policy))
			f.write(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ResourceChanged{ResourceChanged: &berthv1.ResourceChanged{
				Ref: fleetkind.Remediation.Ref("", "p"), Change: &berthv1.ResourceChanged_Set{Set: &berthv1.ResourceSpecSet{Spec: resource.Encode(f.policy)}},
			}}})
		}
		f.stop = func() {}
		f.elect()
		defer func() { f.stop() }()
		test(f)
	})
}

// elect replaces the leader by one that has no memory.
func (f *fleet) elect() {
	f.stop()
	ctx, cancel := context.WithCancel(f.t.Context())
	f.records = &Records{Ops: nodeops.Ops{Store: f.store, Propose: f.propose, Send: f.send}}
	c := &Controller{Records: f.records, Machines: f, Raft: f.raft, HostRisk: f.hostRisk, Log: slog.New(slog.DiscardHandler)}
	c.Check = func(_ context.Context, name, node string) (*berthv1.ClusterCheckStatus, error) {
		f.checked.Store(name+" "+node, true)
		return &berthv1.ClusterCheckStatus{}, nil
	}
	f.controller = c
	var wg sync.WaitGroup
	wg.Go(func() { c.Run(ctx) })
	f.stop = func() { cancel(); wg.Wait() }
}

func (f *fleet) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fleet) equal(got any, want string) {
	f.t.Helper()
	if text := fmt.Sprint(got); text != want {
		f.t.Fatalf("got  %s\nwant %s", text, want)
	}
}

func (f *fleet) propose(_ context.Context, e *berthv1.LogEntry) (fsm.Result, error) {
	data, err := fsm.Encode(e)
	if err != nil {
		return fsm.Result{}, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.index++
	result := f.fsm.Apply(&raft.Log{Index: f.index, Data: data}).(fsm.Result)
	if hold := e.GetNodesChanged().GetHold(); hold.GetAction() == berthv1.HoldChange_acquire && strings.HasPrefix(hold.GetOwner(), Kind) && result.Err == nil {
		view := f.store.View()
		node := view.Node(e.GetNodesChanged().GetNodeIds()[0])
		f.checkFaulty(node, "held")
		var all, inRack uint32
		for n := range view.Nodes("") {
			if n.GetHold().Counts() {
				if all++; n.Rack() == node.Rack() {
					inRack++
				}
			}
		}
		if all > f.policy.GetMaxNodes() || inRack > f.policy.GetMaxPerRack() {
			f.t.Errorf("%d nodes are held, %d of them in rack %s", all, inRack, node.Rack())
		}
	}
	return result, nil
}

func (f *fleet) checkFaulty(n *berthv1.Node, what string) {
	if !silent(n) && len(n.GetConditions()) == 0 {
		f.t.Errorf("healthy node %s: %s", n.GetName(), what)
	}
}

func (f *fleet) write(e *berthv1.LogEntry) {
	result, err := f.propose(f.t.Context(), fsm.NewEntry(time.Now(), func(n *berthv1.LogEntry) { n.Fact = e.GetFact() }))
	if err != nil || result.Err != nil {
		f.t.Error(err, result.Err)
	}
}

func (f *fleet) change(h *host, c *berthv1.NodesChanged) {
	c.NodeIds = []string{h.id}
	f.write(&berthv1.LogEntry{Fact: &berthv1.LogEntry_NodesChanged{NodesChanged: c}})
}

func (f *fleet) register(h *host) {
	if h.dead || h.booting > 0 {
		f.change(h, &berthv1.NodesChanged{Status: berthv1.Node_down.Enum()})
		return
	}
	n := &berthv1.Node{
		Id: h.id, Name: h.name, BootId: fmt.Sprint("boot", h.boots), Meta: map[string]string{"rack": h.rack},
		Attributes: map[string]string{berthv1.AttributeReboot: "true", berthv1.AttributeComponents: "disks"},
		Hardware:   &berthv1.Hardware{Cells: []*berthv1.Cell{{Cores: []string{"0"}, MemoryMib: 1024}}},
	}
	if h.since != nil {
		n.SetConditions([]*berthv1.NodeCondition{{Type: fault, Message: "broken", Evidence: []string{"I/O error"}, Since: h.since, StopsPlacement: true}})
	}
	f.write(&berthv1.LogEntry{Fact: &berthv1.LogEntry_NodeRegistered{NodeRegistered: &berthv1.NodeRegistered{Node: n}}})
}

// set edits a host while the controller is idle.
func (f *fleet) set(i int, edit func(*host)) {
	synctest.Wait()
	edit(f.hosts[i])
	f.register(f.hosts[i])
}

func broken(cure string) func(*host) {
	return func(h *host) { h.since, h.cure = timestamppb.Now(), cure }
}

func healed(h *host) { h.since, h.dead = nil, false }

func (f *fleet) send(_ context.Context, nodeID string, order *berthv1.StreamOrder) error {
	a := order.GetHostAction()
	return f.act(nodeID, map[bool]string{true: reboot, false: restart}[a.GetReboot()], a.GetBootId()+a.GetKey(), a.GetBootId())
}

func (f *fleet) RepairHost(_ context.Context, n *berthv1.Node, wipe bool, reason string) error {
	return f.act(n.GetId(), map[bool]string{true: reinstall, false: powerCycle}[wipe], reason, "")
}

func (f *fleet) act(nodeID, action, key, bootID string) error {
	f.hostsMu.Lock()
	defer f.hostsMu.Unlock()
	n := f.store.View().Node(nodeID)
	var h *host
	for _, x := range f.hosts {
		if x.name == n.GetName() {
			h = x
		}
	}
	if bootID != "" && silent(n) || h.unreachable {
		return problem.New(problem.Unavailable, "", "no session")
	}
	if !h.keys[key] && (bootID == "" || bootID == n.GetBootId()) {
		f.checkFaulty(n, action)
		if !n.GetHold().Counts() || takesHostDown(action) && !silent(n) && n.GetDrain().GetDoneTime() == nil && n.GetDrain().GetDeadline() == nil {
			f.t.Errorf("%s of %s with hold %v and drain %v", action, h.name, n.GetHold(), n.GetDrain())
		}
		h.keys[key], h.actions = true, append(h.actions, action)
		if h.cure == action {
			h.since = nil
		}
		if takesHostDown(action) {
			h.boots, h.booting, h.dead = h.boots+1, bootTime, action == reboot && h.hangs
		}
		f.register(h)
		if action == reinstall {
			h.id += "'"
		}
	}
	if f.loseReplies {
		return problem.New(problem.Unavailable, "", "connection lost")
	}
	return nil
}

// pass advances the time, boots hosts and completes drains.
func (f *fleet) pass(seconds int) {
	for range seconds {
		time.Sleep(time.Second)
		synctest.Wait()
		for _, h := range f.hosts {
			if d := f.node(h).GetDrain(); d != nil && d.GetDoneTime() == nil && !h.busy && time.Since(d.GetStartTime().AsTime()) > 5*time.Second {
				d = proto.CloneOf(d)
				d.DoneTime = timestamppb.Now()
				f.change(h, &berthv1.NodesChanged{Drain: d})
				synctest.Wait()
			}
			if h.booting > 0 {
				if h.booting--; h.booting == 0 {
					f.register(h)
					synctest.Wait()
				}
			}
		}
	}
}

func (f *fleet) node(h *host) *berthv1.Node { return f.store.View().Node(h.id) }

func (f *fleet) incident(id uint32) *berthv1.Incident {
	f.t.Helper()
	in, err := Find(f.store.View(), id)
	f.must(err)
	return in
}

func (f *fleet) timeline(id uint32) string {
	f.t.Helper()
	var events []string
	for _, e := range f.incident(id).GetTimeline() {
		events = append(events, e.GetType())
	}
	return strings.Join(events, " ")
}

func (f *fleet) inService(h *host) bool {
	n := f.node(h)
	return n.GetHold() == nil && n.GetDrain() == nil && n.GetEligibility() == berthv1.Node_eligible
}
