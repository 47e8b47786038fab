package metal

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// cabled returns a conductor, the available machine m1, and the networks "red" and "blue" on the
// VLANs 100 and 200.
func (f *fixture) cabled() *testConductor {
	f.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: 3}}})
	f.mu.Lock()
	f.index++
	f.store.Update(f.index, time.Now(), func(tx *state.Tx) {
		for name, n := range map[string]*berthv1.TenantNetwork{
			"red":  {Subnets: []string{"10.1.0.0/24"}, Physical: &berthv1.PhysicalNetwork{Name: "dc", Vlan: 100}, DnsServers: []string{"192.0.2.53"}, Mtu: 9000},
			"blue": {Subnets: []string{"10.2.0.0/24"}, Physical: &berthv1.PhysicalNetwork{Name: "dc", Vlan: 200}},
		} {
			tx.PutResource(&berthv1.Resource{Kind: "network", Namespace: "default", Name: name, Generation: 1, SpecRevision: tx.Revision(), Spec: resource.Encode(n)})
		}
	})
	f.mu.Unlock()
	c := f.conductor("c1", "")
	f.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_NodeRegistered{NodeRegistered: &berthv1.NodeRegistered{Node: func() *berthv1.Node {
		n := proto.CloneOf(f.store.View().Node(c.node))
		n.FeatureLevel = 3
		return n
	}()}}})
	f.enroll("m1", 64, "")
	c.work()
	return c
}

func (f *fixture) recable(physical, name, port string, vlan uint32) error {
	defer f.sleep(time.Second)
	spec := proto.CloneOf(f.machine("m1").GetSpec())
	spec.PhysicalNetwork, spec.Switch, spec.SwitchPort, spec.ProvisioningVlan = physical, name, port, vlan
	return errorOf(f.Enroll(f.t.Context(), &berthv1.EnrollMachineRequest{Name: "m1", Update: true, Spec: spec}))
}

func attach(network, body string) string {
	return "network {\nattach \"" + network + "\" {\n" + body + "\n}\n}"
}

func TestPlacementOnPhysicalNetworks(t *testing.T) {
	inBubble(t, func(f *fixture) {
		c, job := f.cabled(), f.job("db", attach("red", ""), debian)
		f.contains(f.explain(job), "machine is not connected to the physical network dc")
		f.contains(f.recable("", "tor", "swp1", 0), "need physical_network")
		f.contains(f.recable("dc", "tor", "", 0), "belong together")
		f.contains(f.recable("dc", "tor", "-x; y", 0), "invalid switch_port")
		f.contains(f.recable("dc", "", "", 4095), "invalid VLAN")
		f.must(f.recable("dc", "", "", 10))
		f.contains(f.explain(job), "machine has no switch port to move to VLAN 100")
		f.must(f.recable("dc", "", "", 100))
		f.submit(job)
		f.equal(c.work(), "m1 deploy m1-root")
		f.equal(f.allocs("db"), "[0@m1 running]")
	})
}

func TestAttachmentLifecycle(t *testing.T) {
	inBubble(t, func(f *fixture) {
		c := f.cabled()
		f.must(f.recable("dc", "tor", "Eth1/7", 10))
		f.submit(f.job("db", attach("red", ""), debian))
		op := c.order("m1").GetMachine().GetOperation()
		grant := op.GetInstallation().GetAttachment()
		f.equal([]any{op.GetVlan(), grant.GetAddresses(), grant.GetRouters(), grant.GetDnsServers(), grant.GetMtu()}, "[100 [10.1.0.3/24] [10.1.0.1] [192.0.2.53] 9000]")
		f.equal(c.work(), "m1 deploy m1-root")
		f.equal(f.machine("m1").GetInstallation().GetAddresses(), "[10.1.0.3]")
		f.contains(f.recable("dc", "", "", 10), `is on network "red"`)

		t.Log("the port returns to the tenant's VLAN after a rescue and after a stop")
		f.must(f.do("m1", "rescue"))
		c.work()
		f.must(f.do("m1", "unrescue"))
		f.equal(c.order("m1").GetMachine().GetOperation().GetVlan(), "100")
		c.work()
		f.stopJob("db", false)
		c.work()
		f.submit(f.job("db", attach("red", ""), debian))
		f.equal(c.work(), "m1 boot")
		f.equal(f.machine("m1").GetLastOperation().GetVlan(), "100")

		t.Log("another address neither boots nor reinstalls the system")
		moved := f.job("db", attach("blue", ""), debian)
		f.contains(Warnings(f.store.View(), moved), "get no name server")
		f.contains(Warnings(f.store.View(), moved), "until you run berth machine reinstall")
		f.submit(moved)
		f.equal(c.work(), "m1 power_off")
		f.contains(f.machine("m1").GetQuarantine().GetProblem().GetReason(), `configured for 10.1.0.3/24 on network "red", but its allocation has 10.2.0.3/24`)
		f.must(f.do("m1", "retry"))
		f.equal(c.work(), "")
		f.must(f.do("m1", "reinstall"))
		f.equal(c.work(), "m1 deploy m1-root")
		f.equal(f.machine("m1").GetLastOperation().GetVlan(), "200")

		t.Log("a machine whose port did not move back is not given to the next job")
		f.stopJob("db", false)
		c.work()
		f.must(f.do("m1", "clean"))
		c.fail("m1", "provisioning VLAN")
		f.submit(f.job("next", attach("red", ""), debian))
		f.equal(c.work(), "")
		f.equal(f.allocs("next"), "[]")
		f.must(f.do("m1", "retry"))
		f.contains(c.work(), "m1 deploy")
		f.equal(f.machine("m1").GetLastOperation().GetVlan(), "100")
	})
}

func TestNameservers(t *testing.T) {
	inBubble(t, func(f *fixture) {
		network := &berthv1.TenantNetwork{Subnets: []string{"10.2.0.0/23"}, Physical: &berthv1.PhysicalNetwork{Name: "dc"}}
		want := func(servers string, change func(*state.Tx)) {
			t.Helper()
			f.mu.Lock()
			defer f.mu.Unlock()
			f.index++
			f.store.Update(f.index, time.Now(), func(tx *state.Tx) {
				change(tx)
				tx.PutResource(&berthv1.Resource{Kind: "network", Namespace: "default", Name: "rack", Spec: resource.Encode(network)})
			})
			beforeWidening := &berthv1.AttachmentGrant{Network: "rack", Addresses: []string{"10.2.1.3/24"}}
			f.equal(nameservers(f.store.View(), "default", beforeWidening), servers)
		}
		want("[]", func(*state.Tx) {})
		want("[10.2.1.2]", func(tx *state.Tx) {
			tx.PutNode(&berthv1.Node{Id: "n1", Name: "n1", Attributes: map[string]string{"ovn.physical.dc": "up", "sites.network": "true"}})
		})
		want("[]", func(*state.Tx) { network.Ranges = []string{"10.2.1.3-10.2.1.9"} })
		want("[10.2.1.2]", func(tx *state.Tx) {
			tx.PutResource(&berthv1.Resource{Kind: "router", Namespace: "default", Name: "r", References: []*berthv1.ResourceRef{networkkind.Network.Ref("default", "rack")}})
		})
	})
}
