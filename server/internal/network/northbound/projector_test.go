package northbound

import (
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// dump returns the rows of all the tables that Berth writes.
func (f *fixture) dump() string {
	var args []string
	for name, table := range tables {
		columns := []string{"_uuid"}
		for _, c := range columnsOf[reflect.TypeOf(table.model)] {
			columns = append(columns, c.name)
		}
		args = append(args, "--", "--columns="+strings.Join(columns, ","), "list", name)
	}
	lines := strings.Split(f.ovn.NBCtl(append([]string{"--format=csv", "--no-headings"}, args...)...), "\n")
	slices.Sort(lines)
	return "<" + strings.TrimSpace(strings.Join(lines, "\n")) + ">"
}

// shop creates a row in every table.
func (f *fixture) shop() *workload {
	f.node("n1", "up", nil)
	f.set("", "public", publicNetwork(100))
	f.set("a", "shop", overlay("", "10.1.0.0/24", "fd00:1::/64"))
	f.set("a", "r", &berthv1.Router{Networks: []string{"shop"}, Gateway: "public", Peers: []string{"s"}})
	f.set("a", "s", &berthv1.Router{Peers: []string{"r"}})
	f.set("a", "web", allowing([]string{"80/tcp"}, "group:web"))
	f.set("a", "ip", &berthv1.FloatingIP{ExternalNetwork: "public", Forwards: []*berthv1.PortForward{{Port: "22/tcp", Target: "web.g[0]"}}})
	f.set("a", "m", &berthv1.TrafficMirror{Network: "shop", Collector: "192.0.2.9"})
	w := f.run("a", "web", "n1", &berthv1.NetworkAttach{Network: "shop", SecurityGroups: []string{"web"}, EgressMbit: 5}, "10.1.0.3/24", "fd00:1::3/64")
	f.settle()
	return w
}

func TestRepair(t *testing.T) {
	f := newFixture(t)
	w := f.shop()
	f.ovn.NBCtl("ls-add", "foreign", "--", "lsp-add", "berth.a.shop", "guest")
	want, names := f.dump(), &world{cluster: "c"}
	all, web := names.groupName(owner{kindNetwork, "a", "shop"}, groupAll), names.groupName(owner{kindGroup, "a", "web"}, "shop")
	for _, edit := range []string{
		"lsp-del port1", "lsp-set-port-security port1", "lsp-set-enabled port1 disabled", "clear Logical_Switch_Port port1 external_ids",
		"clear Port_Group " + all + " ports", "pg-del " + web, "acl-del " + all, "lr-del berth-router.a.r", "ls-del berth-external.public",
		"--all destroy DHCP_Options", "mirror-del", "lb-del berth.a.ip.tcp", "qos-del berth.a.shop",
		"pg-set-ports " + names.groupName(owner{kindNetwork, "a", "shop"}, groupUngrouped) + " port1",
		"create Port_Group name=orphan external_ids:berth-cluster=c external_ids:berth-owner=network/a/gone",
	} {
		t.Log(edit)
		f.ovn.NBCtl(strings.Fields(edit)...)
		f.eventually(f.dump, want)
	}

	t.Log("a new leader changes nothing")
	f.resign()
	f.lead()
	f.settle()
	if got := f.dump(); got != want {
		t.Errorf("rows after a change of the leader:\n%s\nwant:\n%s", got, want)
	}

	t.Log("the database is lost")
	f.ovn.NBCtl("ls-del", "foreign", "--", "lsp-del", "guest")
	want = f.dump()
	f.check(f.ovn.Database("nb").Stop())
	f.eventually(func() string { // the spec needs no new rows, so it is ready until the projector notices the loss
		f.set("a", "web", allowing([]string{"80/tcp"}, "group:web"))
		time.Sleep(100 * time.Millisecond)
		return f.get(kindGroup, "a", "web").GetStatus().GetReason()
	}, "waiting for OVN's northbound database")
	f.wantStatus(kindNetwork, "a", "shop", "ready")
	f.check(os.Remove(f.ovn.Dir + "/nb.db"))
	f.check(f.ovn.Database("nb").Start(t.Context()))
	f.eventually(f.dump, want)
	f.wantStatus(kindGroup, "a", "web", "ready")

	t.Log("deletion leaves only the rows of another cluster")
	f.ovn.NBCtl("create", "Port_Group", "name=theirs", "external_ids:berth-cluster=other", "external_ids:berth-owner=network/a/shop")
	f.stop(w)
	f.update(func(tx *state.Tx) { tx.PutJob(&berthv1.Job{Namespace: "a", Name: "web", Version: 2}) })
	for _, o := range []owner{{kindMirror, "a", "m"}, {kindFloating, "a", "ip"}, {kindRouter, "a", "r"}, {kindRouter, "a", "s"}, {kindGroup, "a", "web"}, {kindNetwork, "a", "shop"}, {kindExternal, "", "public"}} {
		f.delete(o.kind, o.namespace, o.name)
	}
	if got := f.dump(); strings.Contains(got, "\n") || !strings.Contains(got, "theirs") {
		t.Errorf("remaining rows:\n%s", got)
	}
}

func TestOneRefusedOwnerBlocksNoOther(t *testing.T) {
	f := newFixture(t)
	f.resign()
	f.ovn.NBCtl("ls-add", "foreign", "--", "lsp-add", "foreign", "berth.a.bad.dns")
	f.set("a", "bad", overlay("", "10.1.0.0/24"))
	f.set("a", "good", overlay("", "10.1.0.0/24"))
	f.run("a", "web", "n1", on("good"), "10.1.0.3/24")
	f.lead()
	f.wantStatus(kindNetwork, "a", "bad", "OVN refused the change: constraint violation")
	f.wantStatus(kindNetwork, "a", "good", "ready")
	f.eventually(f.dump, "port1")
	if nodes := f.get(kindNetwork, "a", "good").GetStatus().GetNodeIds(); !slices.Equal(nodes, []string{"n1"}) {
		t.Errorf("nodes of the network: %v", nodes)
	}
	f.ovn.NBCtl("ls-del", "foreign")
	f.wantStatus(kindNetwork, "a", "bad", "ready")
}

func TestExternalAddresses(t *testing.T) {
	f := newFixture(t)
	public := publicNetwork(0)
	public.Ranges, public.Quota = []string{"203.0.113.0-203.0.113.21"}, 12 // 20 usable addresses
	f.set("", "public", public)
	ip := &berthv1.FloatingIP{ExternalNetwork: "public"}
	for i := range 13 {
		f.set("a", fmt.Sprint("ip", i), ip)
	}
	f.wantStatus(kindFloating, "a", "ip12", `namespace "a" holds its quota of 12 addresses`)
	for i := range 9 { // the leader changes while addresses are reserved but not stored
		f.set("b", fmt.Sprint("ip", i), ip)
		f.resign()
		f.lead()
	}
	f.wantStatus(kindFloating, "b", "ip8", `external network "public" has no free IPv4 address`)
	f.settle()
	holders := map[string]string{}
	for r := range f.store.View().Resources(kindFloating, "") {
		if a := f.floatingAddress(r.GetNamespace(), r.GetName()); a != "" && holders[a] != "" {
			t.Errorf("%s and %s have the address %s", holders[a], r.GetName(), a)
		} else if a != "" {
			holders[a] = r.GetName()
		}
	}
	if len(holders) != 20 || holders["203.0.113.0"]+holders["203.0.113.1"] != "" {
		t.Errorf("addresses: %v", holders)
	}
	freed := f.floatingAddress("b", "ip3")
	f.delete(kindFloating, "b", "ip3")
	f.wantStatus(kindFloating, "b", "ip8", "ready")
	if got := f.floatingAddress("b", "ip8"); got != freed {
		t.Errorf("the waiting floating IP got %s, want %s", got, freed)
	}
	public.Ranges, public.Quota, public.Namespaces = []string{"203.0.113.0-203.0.113.22"}, 13, []string{"a"}
	f.set("", "public", public)
	f.wantStatus(kindFloating, "a", "ip12", "ready")
	f.wantStatus(kindFloating, "b", "ip0", `namespace "b" may not use`)
}

func TestGatewayChoice(t *testing.T) {
	f := newFixture(t)
	f.set("", "public", publicNetwork(0))
	f.wantStatus(kindExternal, "", "public", "no node has a working link")
	f.node("n1", "up", nil)
	f.node("n2", "up", nil)
	for i := range 12 {
		f.set("a", fmt.Sprint("r", i), &berthv1.Router{Gateway: "public"})
	}
	preferred := func() string {
		f.settle()
		nodes := strings.Fields(f.ovn.NBCtl("--bare", "--columns=chassis_name", "find", "Gateway_Chassis", "priority=100"))
		slices.Sort(nodes)
		return fmt.Sprint(len(nodes), slices.Compact(nodes))
	}
	f.eventually(preferred, "12 [n1 n2]")
	f.node("n3", "up", nil) // moves no router
	if got := preferred(); got != "12 [n1 n2]" {
		t.Errorf("after a node joined: %s", got)
	}
	f.node("n1", "down", nil)
	f.eventually(preferred, "12 [n2]")
	f.node("n2", "up", &berthv1.Drain{})
	f.eventually(preferred, "12 [n3]")
	f.node("n3", "down", nil)
	f.eventually(preferred, "12 [n2]")
	f.node("n2", "down", nil)
	f.wantStatus(kindRouter, "a", "r0", "no node has a working link")
}

func TestPeerCannotTakeOverAnothersSubnet(t *testing.T) {
	f := newFixture(t)
	for name, subnet := range map[string]string{"hub": "10.1.0.0/24", "x": "10.2.0.0/24", "y": "10.3.0.0/24"} {
		f.set("a", name, overlay("", subnet))
	}
	f.set("a", "x", &berthv1.Router{Networks: []string{"x"}, Peers: []string{"hub"}})
	f.set("a", "y", &berthv1.Router{Networks: []string{"y"}, Peers: []string{"hub"}})
	f.set("a", "hub", &berthv1.Router{Networks: []string{"hub"}, Peers: []string{"x", "y", "b/none"}})
	peers := func() string {
		return fmt.Sprint(detailsOf(f.get(kindRouter, "a", "hub"), &berthv1.RouterStatus{}).GetPeers())
	}
	f.eventually(peers, "map[b/none:"+peerWaiting+" x:active y:active]")
	f.set("a", "x", overlay("", "10.3.0.0/25"))
	f.wantStatus(kindRouter, "a", "x", "subnet 10.3.0.0/25 overlaps one that the peer already reaches")
	f.eventually(peers, "x:refused: the peer's subnet 10.3.0.0/25 overlaps one that this router already reaches y:active")
}

func TestPortFollowsLiveMigration(t *testing.T) {
	f := newFixture(t)
	w := f.shop()
	options := func() string { return f.ovn.NBCtl("get", "Logical_Switch_Port", "port1", "options") }
	target := proto.CloneOf(w.alloc)
	target.Id, target.NodeId, target.Incoming, target.PreviousAlloc = uuid.NewString(), "n2", true, w.alloc.GetId()
	f.update(func(tx *state.Tx) { tx.PutAlloc(target) })
	f.eventually(options, `{activation-strategy=rarp, requested-chassis="n1,n2"}`)
	f.stop(w)
	f.eventually(options, `{requested-chassis=n2}`)
}

func TestTraceExplains(t *testing.T) {
	f := newFixture(t)
	f.shop()
	f.set("a", "other", overlay("", "10.1.0.0/24"))
	f.run("a", "db", "n1", on("shop"), "10.1.0.4/24")
	f.run("a", "twin", "n1", on("other", "web"), "10.1.0.4/24")
	for _, test := range [][4]string{
		{"db.g[0]", "web.g[0]", "6379/tcp", "db.g[0] 10.1.0.4 n1 egress allowed (default)\nweb.g[0] 10.1.0.3 n1 security group \"web\" has no ingress rule for 6379/tcp\n"},
		{"db.g[0]", "web.g[0]", "80/tcp", "no ingress rule for 80/tcp from 10.1.0.4"},
		{"web.g[0]", "db.g[0]", "icmp", "ingress allowed (default: same network)"},
		{"web.g[0]", "twin.g[0]", "80/tcp", `no router or peering connects it to network "other"`},
		{"web.g[0]", "198.51.100.7", "53/udp", `n1 sent to external network "public" from 203.0.113.`},
		{"twin.g[0]", "198.51.100.7", "53/udp", "no route to 198.51.100.7"},
		{"198.51.100.7", "ip", "22/tcp", "port 22 forwarded to 10.1.0.3:22"},
		{"198.51.100.7", "ip", "23/tcp", "forwards 23/tcp to no running target"},
		{"198.51.100.7", "web.g[0]", "80/tcp", "not a floating IP of this namespace"},
		{"10.1.0.4", "web.g[0]", "80/tcp", "several networks"},
		{"web.g[1]", "db.g[0]", "80/tcp", "is not running"},
		{"web", "db.g[0]", "80/tcp", "is not an instance"},
		{"web.g[0]", "db.g[0]", "80-90/tcp", "invalid port"},
	} {
		if _, got := f.trace("a", test[0], test[1], test[2]); !strings.Contains(got, test[3]) {
			t.Errorf("trace %v:\n%s\nwant: %s", test[:3], got, test[3])
		}
	}
}
