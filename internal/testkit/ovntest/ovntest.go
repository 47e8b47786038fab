// Package ovntest runs a private OVN for a test: the databases and ovn-northd, and optionally chassis,
// workloads and a physical network in network namespaces. It uses the userspace datapath and no TLS.
// Everything is removed when the test ends. Only tests import it.
package ovntest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/engine/ovn"
	"github.com/berthd/berth/internal/testkit/wiring"
)

// Physical is the name of the physical network to which Chassis connects every chassis.
const Physical = "phys"

// OVN is a running OVN.
type OVN struct {
	// NB and SB are the addresses of the databases, as "unix:PATH".
	NB, SB string
	// Dir holds the sockets and logs.
	Dir string

	t       testing.TB
	fabric  wiring.Namespace // the underlay and the physical switch
	tor     ovn.Switch
	devices int
}

// Start starts the databases and ovn-northd, which needs no privileges. It skips the test if OVN is
// not installed.
func Start(t testing.TB) *OVN {
	t.Helper()
	o := StartNorthbound(t)
	o.start("", o.Database("sb"))
	o.SBCtl("init")
	o.start("", ovn.Daemon{Dir: o.Dir, Name: "northd", Program: "ovn-northd", Args: []string{"--ovnnb-db=" + o.NB, "--ovnsb-db=" + o.SB}})
	return o
}

// StartNorthbound is like Start, but starts only the northbound database.
func StartNorthbound(t testing.TB) *OVN {
	t.Helper()
	if err := ovn.Central.Check(); err != nil {
		t.Skipf("%v (or: make ovn)", err)
	}
	dir, err := os.MkdirTemp("", "ovn") //nolint:usetesting // socket addresses must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	o := &OVN{t: t, Dir: dir, NB: "unix:" + dir + "/nb.sock", SB: "unix:" + dir + "/sb.sock"}
	o.start("", o.Database("nb"))
	o.NBCtl("--no-wait", "init")
	return o
}

// Database returns the daemon of the database "nb" or "sb", which stores it in Dir/NAME.db. A test
// may stop and start it.
func (o *OVN) Database(name string) ovn.Daemon {
	base := filepath.Join(o.Dir, name)
	return ovn.Daemon{
		Dir: o.Dir, Name: name, Program: "ovsdb-server", Args: []string{"--remote=punix:" + base + ".sock", base + ".db"},
		Prepare: func(ctx context.Context) error {
			return ovn.PrepareDatabase(ctx, base+".db", ovn.Schema("ovn/ovn-"+name+".ovsschema"))
		},
	}
}

func (o *OVN) check(err error) {
	o.t.Helper()
	if err != nil {
		o.t.Fatal(err)
	}
}

func (o *OVN) must(out string, err error) string {
	o.t.Helper()
	o.check(err)
	return out
}

func (o *OVN) start(in wiring.Namespace, d ovn.Daemon) {
	o.t.Helper()
	o.t.Cleanup(func() {
		if err := d.Stop(); err != nil {
			o.t.Error(err)
		}
	})
	o.check(in.Do(func() error { return d.Start(o.t.Context()) }))
}

// NBCtl runs ovn-nbctl and returns its output.
func (o *OVN) NBCtl(args ...string) string {
	o.t.Helper()
	return o.must(ovn.Run(o.t.Context(), o.Dir, "ovn-nbctl", append([]string{"--db=" + o.NB}, args...)...))
}

// SBCtl runs ovn-sbctl and returns its output.
func (o *OVN) SBCtl(args ...string) string {
	o.t.Helper()
	return o.must(ovn.Run(o.t.Context(), o.Dir, "ovn-sbctl", append([]string{"--db=" + o.SB}, args...)...))
}

// device returns an unused name of a device or namespace.
func (o *OVN) device() string {
	o.devices++
	return fmt.Sprint("d", o.devices)
}

func (o *OVN) namespace() wiring.Namespace {
	o.t.Helper()
	if err := ovn.Host.Check(); err != nil || os.Geteuid() != 0 || ovn.Path("ip") == "" {
		o.t.Skip("a chassis needs root, iproute2, ovn-host and openvswitch-switch")
	}
	n := wiring.Namespace(filepath.Base(o.Dir) + "-" + o.device())
	o.check(n.Create())
	o.t.Cleanup(func() { _ = n.Delete() })
	return n
}

func (o *OVN) startSwitch(in wiring.Namespace) ovn.Switch {
	o.t.Helper()
	s := ovn.Switch{Dir: filepath.Join(o.Dir, o.device()), Bridge: ovn.IntegrationBridge, Netdev: true}
	o.check(os.Mkdir(s.Dir, 0o700))
	o.start(in, s.Database())
	o.start(in, s.Forwarder())
	return s
}

func (o *OVN) ctl(s ovn.Switch, format string, args ...any) {
	o.t.Helper()
	o.must(s.Ctl(o.t.Context(), strings.Fields(fmt.Sprintf(format, args...))...))
}

func (o *OVN) needFabric() {
	o.t.Helper()
	if o.fabric == "" {
		o.fabric = o.namespace()
		o.check(o.fabric.IP("link add name underlay up type bridge"))
		o.tor = o.startSwitch(o.fabric)
		o.ctl(o.tor, "add-br tor -- set bridge tor datapath_type=netdev")
	}
}

// Outside returns a host on the physical network, with an address in CIDR notation on its eth0.
// VLAN 0 is untagged.
func (o *OVN) Outside(vlan int, address string) wiring.Namespace {
	o.t.Helper()
	n, _, _ := o.Machine(vlan, address)
	return n
}

// Machine is like Outside, and also returns the address of the physical switch's database and the
// host's port on that switch.
func (o *OVN) Machine(vlan int, address string) (n wiring.Namespace, database, device string) {
	o.t.Helper()
	o.needFabric()
	n, device = o.namespace(), o.device()
	o.check(wiring.Connect(o.fabric, device, n, "eth0"))
	o.check(n.IP("address add " + address + " dev eth0"))
	o.ctl(o.tor, "add-port tor %s tag=%d", device, vlan)
	return n, "unix:" + filepath.Join(o.tor.Dir, "db.sock"), device
}
