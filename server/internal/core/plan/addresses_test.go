package plan

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func withOVN(n *berthv1.Node) {
	n.Attributes = map[string]string{tenantnet.AttrDatapath: "kernel"}
	n.FeatureLevel = berthv1.FeatureLevel()
	n.Drivers = append(n.Drivers, &berthv1.DriverInfo{Name: "qemu", Healthy: true, Capabilities: []string{"update", "migrate"}})
}

func (c *cluster) network(name string, spec *berthv1.TenantNetwork) {
	c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ResourceChanged{ResourceChanged: &berthv1.ResourceChanged{
		Ref: networkkind.Network.Ref("default", name), Change: &berthv1.ResourceChanged_Set{Set: &berthv1.ResourceSpecSet{Spec: resource.Encode(spec)}},
	}}})
}

// withNetworks runs a test with two nodes, the network "lan", and "tiny", which has two addresses.
func withNetworks(t *testing.T, test func(c *cluster)) {
	withLoop(t, func(c *cluster) {
		c.addNetworks()
		test(c)
	})
}

func (c *cluster) addNetworks() {
	c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: 3}}})
	c.node("a", 16000, 1<<15, withOVN)
	c.node("b", 16000, 1<<15, withOVN)
	c.network("lan", &berthv1.TenantNetwork{Subnets: []string{"10.20.0.0/28", "fd20::/64"}})
	c.network("tiny", &berthv1.TenantNetwork{Subnets: []string{"10.30.0.0/24"}, Ranges: []string{"10.30.0.10-10.30.0.11"}})
}

func attach(blocks ...*berthv1.NetworkAttach) func(*berthv1.Job) {
	return func(j *berthv1.Job) { j.Groups[0].Network = &berthv1.Network{Attachments: blocks} }
}

func onNetwork(name string) func(*berthv1.Job) { return attach(&berthv1.NetworkAttach{Network: name}) }

func revised(n int) func(*berthv1.Job) {
	return func(j *berthv1.Job) { j.Meta = map[string]string{"revision": fmt.Sprint(n)} }
}

func parallelStateful(j *berthv1.Job) { j.Groups[0].Stateful = &berthv1.Stateful{Order: "parallel"} }

// ports formats a job's ports, one per line.
func (c *cluster) ports(job string) string {
	var b strings.Builder
	for p := range c.store.View().PortsOfJob("default", job) {
		fmt.Fprintf(&b, "%d %s %s held by %d\n", p.GetIndex(), p.GetGrant().GetAddresses()[0], p.GetGrant().GetMac(), len(p.GetHolders()))
	}
	return b.String()
}

func (c *cluster) wantPorts(job, want string) {
	c.t.Helper()
	if c.settle(time.Second); c.ports(job) != want {
		c.t.Fatalf("ports of %s:\n%swant:\n%sallocations:\n%s", job, c.ports(job), want, c.describe(job))
	}
}

func (c *cluster) wantBlockedBy(job, reason string) {
	c.t.Helper()
	c.settle(time.Second)
	e, err := c.loop.Why(context.Background(), "default", job)
	if err != nil || !strings.Contains(strings.Join(strings.Fields(e.String()), " "), reason) {
		c.t.Fatalf("%s is not blocked by %q: %v, %v", job, reason, e, err)
	}
}

func TestAddressGrant(t *testing.T) {
	withNetworks(t, func(c *cluster) {
		c.register(newJob("web", 3, 100, onNetwork("lan"), func(j *berthv1.Job) {
			j.Groups[0].Network.Ports = []*berthv1.Port{{Name: "http", To: 8080}}
			j.Groups[0].Network.Attachments[0].AllowedAddresses = []string{"10.20.0.4"}
		}))
		c.wantPorts("web", "0 10.20.0.3/28 0a:be:0a:14:00:03 held by 1\n1 10.20.0.5/28 0a:be:0a:14:00:05 held by 1\n2 10.20.0.6/28 0a:be:0a:14:00:06 held by 1\n")
		a := c.allocs("web")[0].GetAssignment()
		g, port := a.Attachment("lan"), a.GetPorts()[0]
		got := fmt.Sprint(g.GetAddresses(), g.GetRouters(), g.GetDnsServers(), g.GetMtu(), " ", port.AddressOn(nil), ":", port.GetPort())
		if want := "[10.20.0.3/28 fd20::3/64] [10.20.0.1 fd20::1] [10.20.0.2 fd20::2] 1442 10.20.0.3:8080"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}

		c.stop("web", false)
		time.Sleep(time.Second)
		if synctest.Wait(); strings.Count(c.ports("web"), "held by 1") != 3 {
			t.Errorf("addresses were released before the exit:\n%s", c.ports("web"))
		}
		c.wantPorts("web", "")
		c.register(newJob("next", 1, 100, onNetwork("lan")))
		c.wantPorts("next", "0 10.20.0.7/28 0a:be:0a:14:00:07 held by 1\n")
	})
}

func TestPersistentAddresses(t *testing.T) {
	for name, kind := range map[string]func(*berthv1.Job){
		"stateful": parallelStateful,
		"fixed":    attach(&berthv1.NetworkAttach{Network: "lan", Addresses: []string{"10.20.0.3", "10.20.0.4"}}),
		"gang": func(j *berthv1.Job) {
			j.Groups[0].Gang, j.Groups[0].Network.Attachments[0].Addresses = true, []string{"10.20.0.3", "10.20.0.4"}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withNetworks(t, func(c *cluster) {
				const both = "0 10.20.0.3/28 0a:be:0a:14:00:03 held by 1\n1 10.20.0.4/28 0a:be:0a:14:00:04 held by 1\n"
				db := func(count uint32, revision int) {
					c.register(newJob("db", count, 100, onNetwork("lan"), kind, revised(revision)))
				}
				db(2, 1)
				c.wantPorts("db", both)
				db(2, 2)
				if c.wantPorts("db", both); len(c.allocs("db")) != 4 || c.running("db") != 2 {
					t.Fatalf("the update did not replace both instances:\n%s", c.describe("db"))
				}
				c.stop("db", false)
				c.wantPorts("db", strings.ReplaceAll(both, "by 1", "by 0"))
				db(2, 2)
				c.wantPorts("db", both)
				db(1, 2)
				c.wantPorts("db", "0 10.20.0.3/28 0a:be:0a:14:00:03 held by 1\n")
				c.stop("db", true)
				c.wantPorts("db", "")
			})
		})
	}
}

func TestAddressBlockers(t *testing.T) {
	withNetworks(t, func(c *cluster) {
		c.register(newJob("many", 3, 100, onNetwork("tiny")))
		c.wantBlockedBy("many", `has no free address in 10.30.0.0/24`)
		c.register(newJob("fixed", 1, 100, attach(&berthv1.NetworkAttach{Network: "tiny", Address: "10.30.0.10"})))
		c.wantBlockedBy("fixed", `is held by many.g[0]`)
		outcomes, err := c.loop.DryRun(context.Background(), newJob("dry", 1, 100, onNetwork("tiny")))
		if err != nil || outcomes[0].GetPlaced() != 0 || !strings.Contains(outcomes[0].GetExplanation().GetRemedies()[0], "no free address") {
			t.Errorf("dry run: %v, %v", outcomes, err)
		}
		c.network("tiny", &berthv1.TenantNetwork{Subnets: []string{"10.30.0.0/24"}, Ranges: []string{"10.30.0.10-10.30.0.12"}})
		if c.settle(time.Second); c.running("many") != 3 {
			t.Fatalf("a wider range did not wake the job:\n%s", c.describe("many"))
		}
		c.stop("many", false)
		c.wantPorts("fixed", "0 10.30.0.10/24 0a:be:0a:1e:00:0a held by 1\n")

		c.network("vlan", &berthv1.TenantNetwork{Subnets: []string{"10.40.0.0/24"}, Physical: &berthv1.PhysicalNetwork{Name: "dc", Vlan: 7}})
		c.node("plain", 4000, 1<<15, func(n *berthv1.Node) {
			n.FeatureLevel, n.Attributes = berthv1.FeatureLevel(), map[string]string{tenantnet.AttrProblem: "ovn-host is not installed"}
		})
		c.register(newJob("wired", 1, 100, onNetwork("vlan")))
		c.wantBlockedBy("wired", "node does not run OVN: ovn-host is not installed")
		c.wantBlockedBy("wired", "node is not connected to the physical network dc")
		c.node("b", 16000, 1<<15, withOVN, func(n *berthv1.Node) { n.Attributes[tenantnet.AttrPhysical+"dc"] = "up" })
		if c.settle(time.Second); c.running("wired") != 1 || c.allocs("wired")[0].GetNodeName() != "b" {
			t.Errorf("the job did not start on the connected node:\n%s", c.describe("wired"))
		}
	})
}

func TestUpdateInAFullPool(t *testing.T) {
	withNetworks(t, func(c *cluster) {
		for revision := 1; revision <= 2; revision++ {
			c.register(newJob("web", 2, 100, onNetwork("tiny"), revised(revision)))
			if c.settle(2 * time.Second); c.running("web") != 2 || len(c.allocs("web")) != 2*revision {
				t.Fatalf("revision %d:\n%s", revision, c.describe("web"))
			}
		}
	})
}

func TestAttachmentsChangeInPlace(t *testing.T) {
	withNetworks(t, func(c *cluster) {
		vm := func(blocks ...*berthv1.NetworkAttach) {
			c.register(newJob("vm", 1, 100, attach(blocks...), func(j *berthv1.Job) {
				task := j.Groups[0].Tasks[0]
				task.Driver, task.Config = "qemu", &structpb.Struct{Fields: map[string]*structpb.Value{"image": structpb.NewStringValue("debian")}}
				j.Groups[0].Network.Ports = []*berthv1.Port{{Name: "ssh", To: 22}}
			}))
		}
		const first = "0 10.20.0.3/28 0a:be:0a:14:00:03 held by 1\n"
		lan := &berthv1.NetworkAttach{Network: "lan", SecurityGroups: []string{"web"}, EgressMbit: 10, Dscp: new(uint32(46))}
		vm(&berthv1.NetworkAttach{Network: "lan"})
		c.wantPorts("vm", first)
		vm(lan)
		c.wantPorts("vm", first)
		for p := range c.store.View().Ports("default", "lan") {
			if got := c.store.View().AttachOf(p); got.GetEgressMbit() != 10 {
				t.Errorf("the port has the attach block %v", got)
			}
		}
		vm(lan, &berthv1.NetworkAttach{Network: "tiny"})
		c.wantPorts("vm", first+"0 10.30.0.10/24 0a:be:0a:1e:00:0a held by 1\n")
		vm(lan)
		c.wantPorts("vm", first)
		if all := c.allocs("vm"); len(all) != 1 || all[0].GetJobVersion() != 4 || len(all[0].GetAssignment().GetPorts()) != 1 {
			t.Errorf("the VM was not updated in place:\n%s", c.describe("vm"))
		}
	})
}

func TestMoveSharesThePort(t *testing.T) {
	withNetworks(t, func(c *cluster) {
		c.register(newJob("db", 1, 100, attach(&berthv1.NetworkAttach{Network: "lan", Address: "10.20.0.9"})))
		c.settle(time.Second)
		old := c.allocs("db")[0]
		moved, err := c.loop.Migrate(context.Background(), old, "", true)
		if err != nil {
			t.Fatal(err)
		}
		bound := func() []string {
			return c.store.View().Port("default", "lan", old.GetAssignment().Attachment("lan").GetPort()).BoundNodes()
		}
		if got := bound(); !slices.Equal(got, []string{old.GetNodeId()}) {
			t.Errorf("before the exit, the port is bound to %v", got)
		}
		if c.wantPorts("db", "0 10.20.0.9/28 0a:be:0a:14:00:09 held by 1\n"); !slices.Equal(bound(), []string{moved.GetNodeId()}) {
			t.Errorf("after the exit, the port is bound to %v", bound())
		}
	})
}

func TestLiveMigrationSharesThePort(t *testing.T) {
	withNetworks(t, func(c *cluster) {
		c.register(newJob("vm", 1, 100, onNetwork("tiny"), func(j *berthv1.Job) { j.Groups[0].Tasks[0].Driver = "qemu" }))
		c.settle(time.Second)
		source := c.allocs("vm")[0]
		target, err := c.loop.Migrate(context.Background(), source, "", false)
		if err != nil {
			t.Fatal(err)
		}
		port := c.store.View().Port("default", "tiny", source.GetAssignment().Attachment("tiny").GetPort())
		if !slices.Equal(port.BoundNodes(), []string{source.GetNodeId(), target.GetNodeId()}) || target.GetAssignment().Attachment("tiny").GetPort() != port.GetGrant().GetPort() {
			t.Errorf("during the migration: %v", port)
		}
		c.report(berthv1.Alloc_failed, target.GetAllocId())
		c.wantPorts("vm", "0 10.30.0.10/24 0a:be:0a:1e:00:0a held by 1\n")
	})
}

func TestExternalSchedulerGetsAddresses(t *testing.T) {
	withExternal(t, func(c *cluster, b *fakeExternal) {
		c.addNetworks()
		c.register(newJob("ext", 2, 100, onNetwork("tiny"), func(j *berthv1.Job) { j.Scheduler = "mine" }))
		c.settle(time.Second)
		c.mustRun(newJob("first", 1, 100, onNetwork("tiny")))
		placements := c.submit(b, "ext", &Plan{Placements: []*berthv1.PlannedInstance{at(0, ""), at(1, "")}}).GetPlacements()
		if got := placements[0].GetCommitted().GetAssignment().Attachment("tiny").GetAddresses(); !slices.Equal(got, []string{"10.30.0.11/24"}) ||
			!strings.Contains(placements[1].GetConflict().GetProblem().GetReason(), "no free address") {
			t.Errorf("placements: %v", placements)
		}
	})
}
