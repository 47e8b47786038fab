package ipam

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// fixture is a state with the network "net", and the leader's allocator.
type fixture struct {
	*Allocator
	t     *testing.T
	store *state.Store
	spec  *berthv1.TenantNetwork
}

// newFixture returns a network whose pool is 10.0.0.3 to 10.0.0.6, with further subnets.
func newFixture(t *testing.T, subnets ...string) *fixture {
	f := &fixture{Allocator: New(uuid.NewString), t: t, store: state.New(), spec: &berthv1.TenantNetwork{Subnets: append(subnets, "10.0.0.0/29")}}
	f.update(func(tx *state.Tx) {
		tx.PutResource(&berthv1.Resource{Kind: networkkind.Network.Name, Namespace: "default", Name: "net", Spec: resource.Encode(f.spec)})
	})
	return f
}

func (f *fixture) update(change func(*state.Tx)) {
	f.store.Update(f.store.Revision()+1, time.Now(), change)
}

// job stores a service that is attached to "net", and returns the request for its first instance.
func (f *fixture) job(name string, edits ...func(*berthv1.Group)) Request {
	g := &berthv1.Group{Name: "g", Count: new(uint32(9)), Network: &berthv1.Network{Attachments: []*berthv1.NetworkAttach{{Network: "net"}}}}
	for _, edit := range edits {
		edit(g)
	}
	job := &berthv1.Job{Namespace: "default", Name: name, Type: berthv1.Job_service, Groups: []*berthv1.Group{g}}
	f.update(func(tx *state.Tx) { tx.PutJob(job) })
	return Request{Job: job, Group: g}
}

func stateful(g *berthv1.Group) { g.Stateful = &berthv1.Stateful{} }

func fixed(address string) func(*berthv1.Group) {
	return func(g *berthv1.Group) { g.Network.Attachments[0].Address = address }
}

// expect grants a request, and checks that its addresses or the refusal contain want.
func (f *fixture) expect(a *Allocator, r Request, want string) []*berthv1.AttachmentGrant {
	f.t.Helper()
	grants, refusal := a.Grant(f.store.View(), r)
	var got string
	if refusal != nil {
		got = refusal.Reason
	} else {
		got = fmt.Sprint(grants[0].GetAddresses(), " ", grants[0].GetMac())
	}
	if !strings.Contains(got, want) {
		f.t.Fatalf("got %q, want %q", got, want)
	}
	return grants
}

// run is like expect, and stores an allocation with the grant.
func (f *fixture) run(r Request, want string) *berthv1.Alloc {
	f.t.Helper()
	grants := f.expect(f.Allocator, r, want)
	a := &berthv1.Alloc{Id: uuid.NewString(), Namespace: "default", Job: r.Job.GetName(), Group: "g", Index: r.Index, NodeId: "n1", Assignment: &berthv1.Assignment{Attachments: grants}}
	f.update(func(tx *state.Tx) { tx.PutAlloc(a) })
	f.Settle("default", grants[0])
	return a
}

func (f *fixture) end(a *berthv1.Alloc) { f.update(func(tx *state.Tx) { tx.DeleteAlloc(a.GetId()) }) }

func TestReleasedAddressIsReusedLast(t *testing.T) {
	f := newFixture(t)
	web := f.job("web")
	first := f.run(web, "[10.0.0.3/29] 0a:be:0a:00:00:03")
	f.run(web, "10.0.0.4/")
	f.end(first)
	f.Allocator = New(uuid.NewString) // a new leader
	f.run(web, "10.0.0.5/")
	leaving := f.run(web, "10.0.0.6/")
	f.run(web, "[10.0.0.3/29] 0a:be:0a:00:00:03")
	if _, refusal := f.Grant(f.store.View(), web); refusal == nil || !refusal.Exhausted {
		t.Errorf("a full network: %+v", refusal)
	}
	web.Leaving = leaving.GetId()
	f.expect(f.Trial(), web, "10.0.0.6/")
}

func TestGrantsInFlight(t *testing.T) {
	f := newFixture(t)
	web, db := f.job("web"), f.job("db", fixed("10.0.0.6"))
	f.expect(f.Allocator, web, "10.0.0.3/")
	f.expect(f.Trial(), web, "10.0.0.4/")
	f.expect(f.Allocator, web, "10.0.0.4/") // the trial has changed nothing
	grants := f.expect(f.Allocator, db, "10.0.0.6/")
	f.expect(f.Trial(), db, "is being granted to another instance")
	f.Settle("default", grants[0]) // its entry has failed
	f.expect(f.Allocator, db, "10.0.0.6/")
}

func TestFixedAddresses(t *testing.T) {
	f := newFixture(t)
	db := f.job("db", fixed("10.0.0.3"))
	f.run(f.job("web"), "10.0.0.4/")
	f.run(db, "10.0.0.3/")
	for address, want := range map[string]string{"10.0.0.4": "is held by", "10.0.0.1": "is reserved", "10.0.0.7": "is reserved", "10.9.0.4": "is not in a subnet"} {
		f.expect(f.Allocator, f.job("other", fixed(address)), want)
	}
}

func TestStatefulInstanceKeepsItsPort(t *testing.T) {
	f := newFixture(t, "fd00::/64")
	db := f.job("db", stateful)
	old := f.run(db, "[10.0.0.3/29 fd00::3/64]")
	if _, refusal := f.Grant(f.store.View(), db); refusal == nil || refusal.Holder != old.GetId() {
		t.Errorf("a successor next to its predecessor: %+v", refusal)
	}
	f.expect(f.Trial(), Request{Job: db.Job, Group: db.Group, Canary: true}, "10.0.0.4/")
	f.end(old)
	f.run(f.job("web"), "10.0.0.4/")
	next := f.run(db, "[10.0.0.3/29 fd00::3/64]")
	if before, after := old.GetAssignment().Attachment("net").GetPort(), next.GetAssignment().Attachment("net").GetPort(); before != after {
		t.Errorf("the port has changed from %s to %s", before, after)
	}
}

func TestRefusalGrantsNothing(t *testing.T) {
	f := newFixture(t)
	f.expect(f.Allocator, f.job("two", func(g *berthv1.Group) {
		g.Network.Attachments = append(g.Network.Attachments, &berthv1.NetworkAttach{Network: "none"})
	}), `network "none" does not exist`)
	f.run(f.job("web"), "10.0.0.3/")
}

func TestMACAddressesAreUnique(t *testing.T) {
	f := newFixture(t)
	withMAC := func(g *berthv1.Group) { g.Network.Attachments[0].Mac = "0a:be:0a:00:00:04" }
	f.run(f.job("first", withMAC), "[10.0.0.3/29] 0a:be:0a:00:00:04")
	f.run(f.job("web"), "[10.0.0.4/29] 0a:bf:0a:00:00:04")
	f.expect(f.Allocator, f.job("second", withMAC), "is held by")
}

func TestVirtualAddressesComeFromTheEnd(t *testing.T) {
	f := newFixture(t)
	f.run(f.job("web"), "10.0.0.3/")
	f.job("db", fixed("10.0.0.6"))
	r := &berthv1.Resource{Kind: networkkind.VirtualIP.Name, Namespace: "default", Name: "v", Spec: resource.Encode(&berthv1.VirtualIP{Network: "net"})}
	chosen := map[netip.Addr]bool{}
	for _, want := range []string{"[10.0.0.5] <nil>", "[10.0.0.4] <nil>", "no free address"} {
		if got := fmt.Sprintln(Virtual(f.store.View(), r, f.spec, chosen)); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	view := f.store.View()
	if got := fmt.Sprint(UsageOf(view, view.Resource(networkkind.Network.Ref("default", "net")))); got != "[{10.0.0.0/29 1 3}]" {
		t.Errorf("the usage is %s", got)
	}
}

func TestWideningReservesTheFormerBroadcastAddress(t *testing.T) {
	f := newFixture(t)
	old := f.run(f.job("old", fixed("10.0.0.6")), "10.0.0.6/29")
	f.setSubnet("10.0.0.0/28", "10.0.0.7-10.0.0.8")
	web := f.job("web")
	f.run(web, "10.0.0.8/28")
	f.expect(f.Allocator, web, "no free address")
	f.end(old)
	f.run(f.job("old", fixed("10.0.0.6")), "10.0.0.6/28")
	f.run(web, "10.0.0.7/28")
}

func (f *fixture) setSubnet(subnet string, ranges ...string) {
	f.spec.Subnets, f.spec.Ranges = []string{subnet}, ranges
	f.update(func(tx *state.Tx) {
		tx.PutResource(&berthv1.Resource{Kind: networkkind.Network.Name, Namespace: "default", Name: "net", Spec: resource.Encode(f.spec), Generation: 2, SpecRevision: tx.Revision()})
	})
}

func TestMachineKeepsItsFormerSubnet(t *testing.T) {
	f := newFixture(t)
	f.setSubnet("10.0.1.0/24")
	machine := f.job("db", stateful, func(g *berthv1.Group) { g.Tasks = []*berthv1.Task{{Driver: berthv1.MetalDriver}} })
	f.end(f.run(machine, "10.0.1.3/24"))
	f.setSubnet("10.0.0.0/23")
	grant := f.expect(f.Allocator, machine, "10.0.1.3/24")[0]
	if got := fmt.Sprint(grant.GetRouters(), grant.GetDnsServers()); got != "[10.0.1.1] [10.0.1.2]" {
		t.Errorf("routers and DNS servers: %s", got)
	}
}
