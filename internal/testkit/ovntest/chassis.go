package ovntest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/berthd/berth/internal/engine/ovn"
	"github.com/berthd/berth/internal/engine/ovn/flows"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/internal/testkit/wiring"
)

// Chassis is a host with Open vSwitch and ovn-controller. It has the methods with which the agent
// plugs devices.
type Chassis struct {
	ovn.Switch
	Namespace wiring.Namespace
	// Address is the chassis's address on the underlay.
	Address string

	o      *OVN
	aborts int
}

// Chassis starts a chassis in a new network namespace, connected to the other chassis and to the
// physical network. It skips the test without root.
func (o *OVN) Chassis(name string) *Chassis {
	o.t.Helper()
	o.needFabric()
	n, underlay, physical := o.namespace(), o.device(), o.device()
	c := o.startChassis(n, name, fmt.Sprint("192.0.2.", o.devices))
	o.check(wiring.Connect(o.fabric, underlay, n, "underlay"))
	o.check(wiring.Connect(o.fabric, physical, n, "physical"))
	o.check(o.fabric.IP("link set " + underlay + " master underlay"))
	o.ctl(o.tor, "add-port tor %s", physical)
	for bridge, port := range map[string]string{"br-phy": "underlay", "br-ex": "physical"} {
		o.ctl(c.Switch, "add-br %[1]s -- set bridge %[1]s datapath_type=netdev -- add-port %[1]s %s", bridge, port)
	}
	o.ctl(c.Switch, "set open . external_ids:ovn-bridge-mappings=%q", Physical+":br-ex,"+tenantnet.Uplink(Physical)+":br-ex")
	o.check(n.IP("link set underlay arp off", "address add "+c.Address+"/24 dev br-phy", "link set br-phy up"))
	c.followFlows()
	return c
}

// LocalChassis starts a single chassis in the test's own network namespace. Call it only after
// netnstest.Enter.
func (o *OVN) LocalChassis(name string) *Chassis {
	o.t.Helper()
	if err := ovn.Host.Check(); err != nil {
		o.t.Skip(err)
	}
	return o.startChassis("", name, "127.0.0.1")
}

func (o *OVN) startChassis(n wiring.Namespace, name, address string) *Chassis {
	o.t.Helper()
	c := &Chassis{Switch: o.startSwitch(n), Namespace: n, Address: address, o: o}
	o.ctl(c.Switch, "add-br br-int -- set bridge br-int datapath_type=netdev fail_mode=secure")
	o.ctl(c.Switch, "set open . external_ids:system-id=%[1]s external_ids:hostname=%[1]s external_ids:ovn-remote=%s "+
		"external_ids:ovn-encap-type=geneve external_ids:ovn-encap-ip=%s external_ids:ovn-bridge-datapath-type=netdev", name, o.SB, address)
	_, err := c.AvoidStaleFlows(o.t.Context())
	o.check(err)
	o.start(n, c.Controller(c.Dir))
	return c
}

// followFlows runs a flows.Follower, as an agent does, until the test ends.
func (c *Chassis) followFlows() {
	ctx, follower := c.o.t.Context(), flows.Follower{Switch: c.Switch, Dir: c.Dir}
	var wg sync.WaitGroup
	c.o.t.Cleanup(wg.Wait)
	wg.Go(func() {
		for delay.Sleep(ctx, 500*time.Millisecond) == nil {
			c.restartAborted()
			if err := follower.Sync(ctx); err != nil && ctx.Err() == nil {
				c.o.t.Log(err)
			}
		}
	})
}

// restartAborted restarts ovs-vswitchd, as an agent does, after a known assertion of Open vSwitch 3.1.0. It fails
// when a packet arrives for a NAT connection that has just expired. Any other exit fails the test.
func (c *Chassis) restartAborted() {
	d, t := c.Forwarder(), c.o.t
	if d.PID() != 0 {
		return
	}
	log, _ := os.ReadFile(filepath.Join(c.Dir, "ovs-vswitchd.log"))
	if aborts := strings.Count(string(log), "CT_CONN_TYPE_DEFAULT failed"); aborts > c.aborts {
		c.aborts = aborts
		err := c.Namespace.Do(func() error { return d.Start(t.Context()) })
		if err == nil {
			_, err = c.AvoidStaleFlows(t.Context())
		}
		t.Log("restarted ovs-vswitchd after it aborted; error:", err)
	}
}

// Workload returns a new namespace whose eth0 is plugged in as a logical port. The addresses are in
// CIDR notation. routers become default routes. It does not wait for OVN; the second result is the
// device for WaitInstalled.
func (c *Chassis) Workload(port, mac string, addresses []string, routers ...string) (wiring.Namespace, string) {
	o := c.o
	o.t.Helper()
	n, device := o.namespace(), o.device()
	o.check(wiring.Connect(c.Namespace, device, n, "eth0"))
	commands := []string{"link set eth0 address " + mac + " mtu 1442"}
	for _, address := range addresses {
		if strings.Contains(address, ":") {
			address += " nodad"
		}
		commands = append(commands, "address add "+address+" dev eth0")
	}
	for _, router := range routers {
		commands = append(commands, "route add default via "+router)
	}
	o.check(n.IP(commands...))
	o.check(c.Plug(o.t.Context(), device, port))
	return n, device
}
