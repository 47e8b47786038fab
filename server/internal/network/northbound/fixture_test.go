package northbound

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/internal/testkit/ovntest"
	"github.com/berthd/berth/internal/testkit/wiring"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/network/ovndb"
)

const timeout = time.Minute

// fixture runs the projector on a real FSM and a real OVN. It has the namespaces "a" and "b".
type fixture struct {
	testing.TB
	ovn     *ovntest.OVN
	store   *state.Store
	fsm     *fsm.FSM
	chassis map[string]*ovntest.Chassis
	// resign ends the leader's term.
	resign func()
	serial int

	mu    sync.Mutex
	index uint64
}

func newFixture(t testing.TB) *fixture {
	f := &fixture{TB: t, ovn: ovntest.Start(t), store: state.New(), chassis: map[string]*ovntest.Chassis{}}
	f.fsm = fsm.New(f.store, func(err error) { t.Error(err) })
	f.write(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ClusterCreated{ClusterCreated: &berthv1.ClusterCreated{ClusterId: "c"}}})
	f.write(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: 4}}})
	f.update(func(tx *state.Tx) {
		for _, name := range []string{"a", "b", "marker"} {
			tx.PutNamespace(&berthv1.Namespace{Name: name})
		}
	})
	f.set("", "default", &berthv1.OVN{})
	f.lead()
	t.Cleanup(func() { f.resign() })
	return f
}

func (f *fixture) lead() {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		Run(ctx, Config{
			Leader:    controllers.Leader{Store: f.store, Propose: f.propose, Log: slog.New(slog.NewTextHandler(f.Output(), nil))},
			Endpoints: func() (ovndb.Endpoints, error) { return ovndb.Endpoints{Northbound: []string{f.ovn.NB}}, nil },
		})
	})
	f.resign = func() { cancel(); wg.Wait() }
}

func (f *fixture) check(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) propose(_ context.Context, e *berthv1.LogEntry) (fsm.Result, error) {
	data, err := fsm.Encode(e)
	if err != nil {
		return fsm.Result{}, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.index++
	return f.fsm.Apply(&raft.Log{Index: f.index, Data: data}).(fsm.Result), nil
}

func (f *fixture) write(e *berthv1.LogEntry) {
	f.Helper()
	r, err := f.propose(f.Context(), fsm.NewEntry(time.Now(), func(n *berthv1.LogEntry) { n.Fact = e.GetFact() }))
	f.check(cmp.Or(err, r.Err))
}

func (f *fixture) update(change func(*state.Tx)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.index++
	f.store.Update(f.index, time.Now(), change)
}

// set stores a resource without admission, so tests can create the conflicts that races would.
func (f *fixture) set(namespace, name string, spec proto.Message) {
	for _, kind := range resource.Kinds() {
		if proto.MessageName(kind.New()) != proto.MessageName(spec) {
			continue
		}
		f.update(func(tx *state.Tx) {
			r := &berthv1.Resource{Kind: kind.About().Name, Namespace: namespace, Name: name, CreateRevision: tx.Revision(), Finalizers: kind.About().Controllers}
			r = proto.CloneOf(cmp.Or(tx.Resource(r.Ref()), r))
			r.Spec, r.Generation, r.SpecRevision, r.ModifyRevision = resource.Encode(spec), r.GetGeneration()+1, tx.Revision(), tx.Revision()
			tx.PutResource(r)
		})
	}
}

func (f *fixture) get(kind, namespace, name string) *berthv1.Resource {
	return f.store.View().Resource(&berthv1.ResourceRef{Kind: kind, Namespace: namespace, Name: name})
}

func (f *fixture) delete(kind, namespace, name string) {
	f.Helper()
	f.write(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ResourceChanged{ResourceChanged: &berthv1.ResourceChanged{
		Ref: f.get(kind, namespace, name).Ref(), Change: &berthv1.ResourceChanged_Delete{Delete: true},
	}}})
	f.eventually(func() string { return fmt.Sprint(f.get(kind, namespace, name) == nil) }, "true")
}

// eventually waits until a text contains want.
func (f *fixture) eventually(get func() string, want string) {
	f.Helper()
	for deadline := time.Now().Add(timeout); !strings.Contains(get(), want); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			f.Fatalf("got:\n%s\nwant:\n%s", get(), want)
		}
	}
}

// wantStatus waits for "ready", or a part of the reason.
func (f *fixture) wantStatus(kind, namespace, name, want string) {
	f.Helper()
	if want == "ready" {
		want = "<ready>"
	}
	f.eventually(func() string {
		if r := f.get(kind, namespace, name); r.GetStatus().GetObservedGeneration() == r.GetGeneration() {
			return cmp.Or(r.GetStatus().GetReason(), "<ready>")
		}
		return "pending"
	}, want)
}

// settle waits until the database has all earlier changes. The projector sees changes in order.
func (f *fixture) settle() {
	f.Helper()
	f.eventually(func() string {
		for _, kind := range namespacedKinds {
			for r := range f.store.View().Resources(kind, "") {
				if r.GetStatus().GetObservedGeneration() != r.GetGeneration() || strings.Contains(r.GetStatus().GetReason(), "assigning") {
					return r.String()
				}
			}
		}
		return "settled"
	}, "settled")
	f.set("marker", "marker", &berthv1.SecurityGroup{})
	f.wantStatus(kindGroup, "marker", "marker", "ready")
}

// sync also waits until every chassis has installed the changes.
func (f *fixture) sync() {
	f.Helper()
	f.settle()
	f.ovn.NBCtl("--wait=hv", "sync")
}

// node stores a node whose link to the physical network is "up" or "down".
func (f *fixture) node(id, link string, drain *berthv1.Drain) {
	f.update(func(tx *state.Tx) {
		tx.PutNode(&berthv1.Node{
			Id: id, Name: id, Status: berthv1.Node_ready, Drain: drain, CreateRevision: cmp.Or(tx.Node(id).GetCreateRevision(), tx.Revision()),
			Attributes: map[string]string{tenantnet.AttrDatapath: "userspace", tenantnet.AttrPhysical + ovntest.Physical: link},
		})
	})
}

func (f *fixture) startChassis(ids ...string) {
	for _, id := range ids {
		f.chassis[id] = f.ovn.Chassis(id)
		f.node(id, "up", nil)
		f.Cleanup(func() { // OVN ignores an ACL that does not parse
			logs, _ := filepath.Glob(f.chassis[id].Dir + "/*controller*.log")
			for _, path := range logs {
				if text, _ := os.ReadFile(path); strings.Contains(string(text), "error parsing") {
					f.Errorf("%s:\n%s", path, text)
				}
			}
			if len(logs) == 0 {
				f.Error("ovn-controller has no log")
			}
		})
	}
}

func publicNetwork(vlan uint32) *berthv1.ExternalNetwork {
	return &berthv1.ExternalNetwork{
		Physical: &berthv1.PhysicalNetwork{Name: ovntest.Physical, Vlan: vlan}, Subnets: []string{"203.0.113.0/24"}, Ranges: []string{"203.0.113.10-203.0.113.99"}, Quota: 50,
	}
}

func overlay(gateway string, subnets ...string) *berthv1.TenantNetwork {
	return &berthv1.TenantNetwork{Subnets: subnets, Gateway: gateway}
}

func (f *fixture) floatingAddress(namespace, name string) string {
	return detailsOf(f.get(kindFloating, namespace, name), &berthv1.FloatingIPStatus{}).GetAddress()
}

// workload is the only instance of a job.
type workload struct {
	name, namespace string
	alloc           *berthv1.Alloc
	grant           *berthv1.AttachmentGrant
	netns           wiring.Namespace // empty on a node without a chassis
}

func (w *workload) instance() string { return w.name + ".g[0]" }

// run places a workload. On a chassis, it starts the servers of serve.
func (f *fixture) run(namespace, name, node string, attach *berthv1.NetworkAttach, addresses ...string) *workload {
	f.Helper()
	f.serial++
	w := &workload{name: name, namespace: namespace, grant: &berthv1.AttachmentGrant{
		Network: attach.GetNetwork(), Port: fmt.Sprint("port", f.serial), Mac: fmt.Sprintf("0a:00:00:00:%02x:%02x", f.serial>>8, f.serial&255), Addresses: addresses,
	}}
	w.alloc = &berthv1.Alloc{
		Id: uuid.NewString(), Namespace: namespace, Job: name, Group: "g", NodeId: node, Status: berthv1.Alloc_running,
		Assignment: &berthv1.Assignment{Attachments: []*berthv1.AttachmentGrant{w.grant}},
	}
	f.attach(w, attach)
	if c := f.chassis[node]; c != nil {
		var routers []string
		for _, a := range addresses {
			routers = append(routers, netip.MustParsePrefix(a).Masked().Addr().Next().String())
		}
		w.netns, _ = c.Workload(w.grant.GetPort(), w.grant.GetMac(), addresses, routers...)
		f.serve(w.netns, name)
	}
	return w
}

// attach updates a workload in place. Its service has its name.
func (f *fixture) attach(w *workload, attachments ...*berthv1.NetworkAttach) {
	f.update(func(tx *state.Tx) {
		version := tx.Job(w.namespace, w.name).GetVersion() + 1
		tx.PutJob(&berthv1.Job{Namespace: w.namespace, Name: w.name, Version: version, Groups: []*berthv1.Group{{
			Name: "g", Network: &berthv1.Network{Attachments: attachments}, Services: []*berthv1.Service{{Name: w.name}},
		}}})
		w.alloc = proto.CloneOf(w.alloc)
		w.alloc.JobVersion, w.alloc.CreateRevision = version, cmp.Or(w.alloc.GetCreateRevision(), tx.Revision())
		tx.PutAlloc(w.alloc)
	})
}

func (f *fixture) stop(w *workload) {
	w.alloc = proto.CloneOf(w.alloc)
	w.alloc.Status = berthv1.Alloc_complete
	f.update(func(tx *state.Tx) { tx.PutAlloc(w.alloc) })
}

func on(network string, groups ...string) *berthv1.NetworkAttach {
	return &berthv1.NetworkAttach{Network: network, SecurityGroups: groups}
}

func allowing(ports []string, from ...string) *berthv1.SecurityGroup {
	return &berthv1.SecurityGroup{Ingress: []*berthv1.SecurityRule{{Ports: ports, From: from}}}
}

func (f *fixture) trace(namespace, from, to, port string) (allowed bool, text string) {
	f.Helper()
	trace, err := Trace(f.store.View(), namespace, &berthv1.TraceConnectionRequest{From: from, To: to, Port: port})
	if err != nil {
		return false, err.Error()
	}
	for _, s := range trace.GetSteps() {
		text += strings.Join(strings.Fields(fmt.Sprintln(s.GetAt(), s.GetAddress(), s.GetNodeName(), s.GetReason())), " ") + "\n"
	}
	return trace.GetAllowed(), text
}
