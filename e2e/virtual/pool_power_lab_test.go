package virtual

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/agent"
	"github.com/berthd/berth/drivers/mock"
	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/inspect"
)

// powerLab is a cluster whose hosts a1, a2, ... have the machines m1, m2, .... The test plays their conductor, on the node
// s1. The servers' nodes are in another pool.
type powerLab struct {
	*cluster
	hosts     map[string]*agentHost // by machine name
	conductor string
	// broken machines power on, but start no agent. miswired ones report off while their host keeps running.
	broken, miswired map[string]bool
	// log lists the executed operations, as "MACHINE KIND".
	log []string
	// beforeOff, if set, is called before a host is powered off.
	beforeOff func(*agentHost)
}

func inPowerLab(t *testing.T, servers, hosts int, test func(*powerLab)) {
	synctest.Test(t, func(t *testing.T) {
		l := &powerLab{
			cluster: newCluster(t, servers, hosts), hosts: map[string]*agentHost{},
			broken: map[string]bool{}, miswired: map[string]bool{},
		}
		defer l.close()
		for _, s := range l.servers { // otherwise a server could be on any host
			l.addAgent(s.name, func(cfg *agent.Config) { cfg.Pool = "infrastructure" })
		}
		time.Sleep(10 * time.Second)
		l.conductor = l.node("s1").GetId()
		for i, a := range l.agents[:hosts] {
			name := fmt.Sprint("m", i+1)
			l.hosts[name] = a
			l.enroll(name, "adopt", &berthv1.MachineSpec{HostNode: a.name})
		}
		l.pass(30 * time.Second)
		l.log = nil
		test(l)
	})
}

func (l *powerLab) addAgent(name string, configure func(*agent.Config)) *agentHost {
	a := &agentHost{c: l.cluster, name: name, dir: l.t.TempDir(), host: mock.NewHost(), configure: configure}
	writeSysfs(l.t, a.root(), 4, 8192)
	l.agents = append(l.agents, a)
	a.start()
	return a
}

func (l *powerLab) conn() grpc.ClientConnInterface { return l.user[l.leader().name] }

func (l *powerLab) view() *inspect.View { return l.leader().proc.Store().View() }

func (l *powerLab) must(_ any, err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *powerLab) enroll(name, mode string, spec *berthv1.MachineSpec) {
	spec.Bmc = "ipmi://" + name + ".invalid"
	l.must(berthv1.NewMachineServiceClient(l.conn()).EnrollMachine(l.t.Context(), &berthv1.EnrollMachineRequest{Name: name, Mode: mode, Spec: spec}))
}

func (l *powerLab) setPolicy(policy *berthv1.NodePoolPolicy) {
	l.t.Helper()
	l.must(call(l.cluster, setResource, &berthv1.SetResourceRequest{Kind: "node_pool", Name: "default", Spec: resource.Encode(policy)}))
}

func quickSleep() *berthv1.NodePoolPolicy {
	return &berthv1.NodePoolPolicy{Power: &berthv1.PoolPowerPolicy{
		IdleTime: durationpb.New(time.Minute), Interval: durationpb.New(30 * time.Second), WakeTimeout: durationpb.New(2 * time.Minute),
	}}
}

// step lets about two seconds pass, and executes the machines' operations.
func (l *powerLab) step() {
	time.Sleep(2 * time.Second)
	ctx, cancel := context.WithTimeout(l.t.Context(), 20*time.Second)
	defer cancel()
	servers := berthv1.NewConductorServiceClient(l.conn())
	resp, _ := servers.SyncMachines(ctx, &berthv1.SyncMachinesRequest{NodeId: l.conductor, InstanceId: "test"}) // it fails during an election
	for _, order := range resp.GetOrders() {
		m := order.GetMachine()
		if m.GetOperation() == nil {
			continue
		}
		q := &berthv1.ReportMachineRequest{
			NodeId: l.conductor, MachineId: m.GetId(), Epoch: m.GetEpoch(), OperationId: m.GetOperation().GetId(), Result: berthv1.ReportMachineRequest_succeeded,
		}
		l.execute(order, q)
		_, _ = servers.ReportMachine(ctx, q) // the next step repeats the operation
	}
}

func (l *powerLab) execute(order *berthv1.MachineOrder, report *berthv1.ReportMachineRequest) {
	name, kind := order.GetMachine().GetName(), order.GetMachine().GetOperation().GetKind()
	l.log = append(l.log, name+" "+kind.String())
	switch a := l.hosts[name]; {
	case kind == berthv1.MachineOperation_inspect:
		report.Inventory = &berthv1.MachineInventory{
			Arch: "amd64", Hardware: l.node("s1").GetHardware(),
			Disks: []*berthv1.MachineDisk{{Name: "sda", Serial: name, SizeBytes: 100 << 30, Blank: true}},
		}
	case l.miswired[name] || l.broken[name] && kind != berthv1.MachineOperation_power_off:
	case kind == berthv1.MachineOperation_deploy:
		join := order.GetConfig().GetJoin()
		l.hosts[name] = l.addAgent(order.GetConfig().GetCloudInit().GetHostname(), func(cfg *agent.Config) { cfg.Pool, cfg.Meta = join.GetPool(), join.GetMeta() })
	case kind == berthv1.MachineOperation_power_off && a != nil:
		if a.host.Running() > 0 {
			l.t.Fatalf("%s is powered off while it runs tasks:\n%s", a.name, l.describe())
		}
		if l.beforeOff != nil && a.proc != nil {
			l.beforeOff(a)
		}
		a.crash()
	case kind == berthv1.MachineOperation_boot && a.proc == nil:
		a.start()
	}
}

func (l *powerLab) pass(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		l.step()
	}
}

func (l *powerLab) status() *berthv1.PoolPower {
	resp, _ := berthv1.NewPoolPowerServiceClient(l.conn()).ListPoolPower(l.t.Context(), &berthv1.ListPoolPowerRequest{})
	for _, pool := range resp.GetPools() {
		return pool
	}
	return nil
}

// states returns the states of the hosts, in the order of their names.
func (l *powerLab) states() string {
	var all []string
	for _, h := range l.status().GetHosts() {
		all = append(all, h.GetState())
	}
	return strings.Join(all, " ")
}

func (l *powerLab) until(what string, done func() bool) {
	l.t.Helper()
	for end := time.Now().Add(20 * time.Minute); !done(); l.step() {
		if time.Now().After(end) {
			l.t.Fatalf("timed out until %s: %v\n%v\n%s", what, l.status(), l.log, l.describe())
		}
	}
}

func (l *powerLab) untilStates(want string) {
	l.t.Helper()
	l.until("the hosts are "+want, func() bool { return l.states() == want })
}

func (l *powerLab) untilRunning(tasks int) {
	l.t.Helper()
	l.until(fmt.Sprint(tasks, " tasks run"), func() bool { return l.running() == tasks })
}

// expectLog compares the operations since the last call.
func (l *powerLab) expectLog(want string) {
	l.t.Helper()
	if got := strings.Join(l.log, ", "); got != want {
		l.t.Fatalf("operations: %s\nwant: %s\n%v", got, want, l.status())
	}
	l.log = nil
}

// expectProblems compares the problems of nodes and machines.
func (l *powerLab) expectProblems(want ...string) {
	l.t.Helper()
	resp, err := call(l.cluster, listProblems, &berthv1.ListProblemsRequest{})
	l.must(nil, err)
	got := slices.DeleteFunc(resp.GetProblems(), func(p *berthv1.HealthProblem) bool { return p.GetKind() != "node" && p.GetKind() != "machine" })
	if !slices.Equal(idsOf(got), want) {
		l.t.Fatalf("problems: %v, want %v", got, want)
	}
}
