package chassis

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/berthd/berth/internal/engine/ovn"
	"github.com/berthd/berth/internal/network/tenantnet"
)

// hostLayout has three bridges of the host, and one that Berth has created.
func hostLayout() *layout {
	return &layout{
		sw: ovn.Switch{Bridge: "br-int"},
		bridges: map[string]*bridge{
			"br-ex": {datapath: "system", devices: []string{"nic1", "nic2"}}, "br-dpdk": {datapath: "netdev"}, "br-int": {datapath: "system"},
			"bx-eth3": {datapath: "system", owned: true},
		},
		bridgeOf: map[string]string{"br-ex": "br-ex", "nic1": "br-ex", "nic2": "br-ex", "br-dpdk": "br-dpdk", "br-int": "br-int", "eth3": "bx-eth3"},
		indexes:  map[string]string{"eth3": "0"},
	}
}

func TestPlanPhysical(t *testing.T) {
	connected := "theirs:br-x,wan:br-ex," + tenantnet.Uplink("wan") + ":br-ex"
	for device, want := range map[string]struct{ mappings, uplinks, problem string }{
		"br-ex":          {connected, "[nic1 nic2]", ""},
		"nic2":           {connected, "[nic2]", ""},
		"br-dpdk":        {"theirs:br-x", "[]", "has the datapath type netdev"},
		"br-int":         {"theirs:br-x", "[]", "is the integration bridge"},
		"no-such-device": {"theirs:br-x", "[]", "there is no interface or bridge"},
	} {
		c, l := &Chassis{cfg: Config{Settings: Settings{PhysicalNetworks: map[string]string{"wan": device}}}}, hostLayout()
		var changes transaction
		mappings := c.planPhysical(&desired{sw: l.sw}, l, &changes, "theirs:br-x,wan:br-old")
		if mappings != want.mappings || fmt.Sprint(c.uplinks["wan"]) != want.uplinks || len(changes) > 0 ||
			!strings.Contains(c.physicalProblem, want.problem) || (c.physicalProblem == "") != (want.problem == "") {
			t.Errorf("%s: mappings %q, uplinks %v, problem %q, changes %v", device, mappings, c.uplinks, c.physicalProblem, changes)
		}
	}
}

func TestOnlyOwnBridgesAreDeleted(t *testing.T) {
	plan := func(device string) (string, string) {
		var changes transaction
		l := hostLayout()
		name := l.needUplink(&changes, &netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: device, MasterIndex: 7}})
		l.deleteUnneeded(&changes)
		return name, strings.Join(changes, " ")
	}
	if name, changes := plan("eth3"); name != "bx-eth3" || changes != "" {
		t.Errorf("an existing uplink has the bridge %s and the changes %q", name, changes)
	}
	name, changes := plan("enp129s0f1np1")
	if len(name) > 15 || !strings.Contains(changes, "add-port "+name+" enp129s0f1np1") || strings.Count(changes, "del-br") != 1 || !strings.HasSuffix(changes, "del-br bx-eth3") {
		t.Errorf("a new uplink has the bridge %s and the changes %q", name, changes)
	}
}

func TestUplinkThatLeftTheKernelDatapathIsReplaced(t *testing.T) {
	var changes transaction
	l := hostLayout()
	l.needUplink(&changes, &netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: "eth3"}}) // the same index, without a master
	if got := strings.Join(append(l.stale, changes...), " "); !strings.Contains(got, "del-port eth3 -- --may-exist add-port bx-eth3 eth3") {
		t.Errorf("the changes are %q", got)
	}
}

func TestLinkChecks(t *testing.T) {
	link := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: "eth0", MTU: 1500, MasterIndex: 7}}
	if got := checkMTU(link, net.ParseIP("192.0.2.1"), 1500); got != "" {
		t.Errorf("IPv4: %s", got)
	}
	if got := checkMTU(link, net.ParseIP("2001:db8::1"), 1500); !strings.HasSuffix(got, "-underlay-mtu 1480") {
		t.Errorf("IPv6: %q", got)
	}
	if checkUnused(link, true) == nil {
		t.Error("a member of a bond may be added to a bridge")
	}
	if !hasCarrier([]string{}) || hasCarrier(nil) || hasCarrier([]string{"no-such-device"}) {
		t.Error("only a bridge without devices has a carrier without a link")
	}
}
