package chassis

import (
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/berthd/berth/internal/engine/ovn"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/testkit/netnstest"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func start(t *testing.T, d ovn.Daemon) {
	t.Helper()
	t.Cleanup(func() { must(t, d.Stop()) })
	must(t, d.Start(t.Context()))
}

// onHostWithSwitch runs the calling test on a simulated host whose own Open vSwitch is running. It
// returns nil in the parent process.
func onHostWithSwitch(t *testing.T) *desired {
	if err := ovn.Host.Check(); err != nil {
		t.Skip(err)
	}
	if !netnstest.Enter(t, "OVS_RUNDIR=/run/openvswitch", "OVN_RUNDIR=/run/ovn", "OVS_SYSCONFDIR=/run") {
		return nil
	}
	netnstest.Shell(t, "mkdir -p /run/openvswitch /run/ovn; mkdir -m 700 /run/agent")
	host, _ := ovn.HostSwitch()
	host.Netdev = true
	start(t, host.Database())
	start(t, host.Forwarder())
	return &desired{sw: host, node: &berthv1.Node{Id: "node-id", Name: "n1"}, address: "127.0.0.1"}
}

// restartAgent configures the switch as a new agent does.
func restartAgent(t *testing.T, d *desired, device string) *Chassis {
	t.Helper()
	c := New(Config{Dir: "/run/agent", Log: slog.New(slog.DiscardHandler), Settings: Settings{PhysicalNetworks: map[string]string{"public": device}}})
	var err error
	delay.Poll(t.Context(), time.Minute, func() bool { err = c.configure(t.Context(), d); return err == nil })
	must(t, err)
	return c
}

func TestUplinkComesBack(t *testing.T) {
	d := onHostWithSwitch(t)
	if d == nil {
		return
	}
	const create = "ip link add nic1 type veth peer name wire netns outside; ip -n outside link set wire up"
	works := func(c *Chassis, when string) {
		t.Helper()
		if !delay.Poll(t.Context(), 30*time.Second, func() bool {
			_ = c.configure(t.Context(), d) // the outcome is checked
			state, _ := d.sw.Ctl(t.Context(), "get", "Interface", "nic1", "link_state")
			// Open vSwitch makes a device promiscuous when it opens it.
			return hasCarrier(c.uplinks["public"]) && state == "up" && strings.Contains(netnstest.Shell(t, "ip -d link show nic1"), "promiscuity 1")
		}) {
			t.Fatalf("%s: the uplink does not work: %s %s", when, c.physicalProblem, netnstest.Shell(t, "ip -d link show nic1"))
		}
	}
	c := restartAgent(t, d, "nic1")
	netnstest.Shell(t, create)
	works(c, "the device appears after the agent has started")

	netnstest.Shell(t, "ip link set nic1 down")
	c = restartAgent(t, d, "nic1")
	works(c, "the switch remembers the port after a reboot")

	netnstest.Shell(t, "ip link delete nic1; "+create)
	works(c, "the network manager creates the device again")

	_, err := d.sw.Ctl(t.Context(), strings.Fields("del-br bx-nic1 -- add-br br-ex -- set Bridge br-ex datapath_type=netdev -- add-port br-ex nic1")...)
	must(t, err)
	netnstest.Shell(t, "ip link set nic1 down")
	c = restartAgent(t, d, "br-ex")
	works(c, "the device is on a bridge of the host")
	if got := fmt.Sprint(c.Links()); got != "[{br-ex physical network public [[nic1]]}]" {
		t.Errorf("the links are %s", got)
	}
}

// capture binds a packet socket to a device, as lldpd and tcpdump do.
func capture(t *testing.T, index int) {
	t.Helper()
	fd, err := syscall.Socket(syscall.AF_PACKET, syscall.SOCK_RAW|syscall.SOCK_CLOEXEC, 0)
	must(t, err)
	t.Cleanup(func() { _ = syscall.Close(fd) })
	must(t, syscall.Bind(fd, &syscall.SockaddrLinklayer{Protocol: syscall.ETH_P_ALL << 8, Ifindex: index})) // in network byte order
}

func TestUplinkReturnsWithItsIndex(t *testing.T) {
	d := onHostWithSwitch(t)
	if d == nil {
		return
	}
	const create = "ip link add nic1 index 77 type veth peer name wire netns outside; ip -n outside link set wire up"
	netnstest.Shell(t, create)
	c := restartAgent(t, d, "nic1")
	repair := func() (port string) {
		c.configured = ""
		must(t, c.configure(t.Context(), d))
		port, err := d.sw.Ctl(t.Context(), "get", "Port", "nic1", "_uuid")
		must(t, err)
		return port
	}
	receives := func() bool { // the bridge learns the sender of a broadcast
		netnstest.Shell(t, "ip -n outside address replace 198.51.100.1/24 dev wire; ip -n outside neighbour flush dev wire; "+
			"ip netns exec outside bash -c 'echo >/dev/udp/198.51.100.2/9'")
		table, err := d.sw.Forwarder().Control(t.Context(), "fdb/show", "bx-nic1")
		must(t, err)
		return strings.Contains(table, netnstest.Shell(t, "ip netns exec outside cat /sys/class/net/wire/address"))
	}
	for i, script := range []string{"ip link set nic1 netns outside; ip -n outside link set nic1 netns $$", "ip link delete nic1; " + create} {
		// A busy ovs-vswitchd does not notice the device's absence.
		must(t, syscall.Kill(d.sw.Forwarder().PID(), syscall.SIGSTOP))
		netnstest.Shell(t, fmt.Sprintf("trap 'kill -CONT %d' EXIT; %s; ip -n outside link set wire address 02:00:00:00:00:0%d", d.sw.Forwarder().PID(), script, i+1))
		capture(t, 77)
		port := repair()
		if !delay.Poll(t.Context(), 20*time.Second, receives) {
			t.Fatalf("the bridge receives nothing after: %s", script)
		}
		if repair() != port {
			t.Error("a working port was replaced")
		}
	}
}

func TestReplacedUplinkKeepsTheHostsAddress(t *testing.T) {
	if !netnstest.Enter(t) {
		return
	}
	netnstest.Shell(t, "ip link add eth3 type veth peer name wire")
	var changes transaction
	if _, _, err := hostLayout().connect(&changes, "eth3"); err != nil || len(changes) == 0 {
		t.Errorf("an unused device: %v, with the changes %v", err, changes)
	}
	netnstest.Shell(t, "ip address add 198.51.100.2/24 dev eth3")
	changes = nil
	if _, _, err := hostLayout().connect(&changes, "eth3"); err == nil || len(changes) > 0 {
		t.Errorf("a device with an address: %v, with the changes %v", err, changes)
	}
	netnstest.Shell(t, "ip address flush dev eth3; ip link add br0 type bridge; ip link set eth3 master br0")
	if _, _, err := hostLayout().connect(&changes, "eth3"); err == nil || len(changes) > 0 {
		t.Errorf("a device on a Linux bridge: %v, with the changes %v", err, changes)
	}
}

func TestHostSwitchKeepsTheChassisName(t *testing.T) {
	d := onHostWithSwitch(t)
	if d == nil {
		return
	}
	const file = "/run/openvswitch/system-id.conf"
	must(t, os.WriteFile(file, []byte("theirs\n"), 0o644))
	_, err := d.sw.Ctl(t.Context(), "set", "Open_vSwitch", ".", "external_ids:system-id=theirs")
	must(t, err)
	restartAgent(t, d, "none")
	if got := netnstest.Shell(t, "cat "+file); got != "node-id" {
		t.Errorf("the next start of the switch sets the system-id %q", got)
	}
	must(t, release(t.Context(), d.sw))
	if got := netnstest.Shell(t, "cat "+file); got != "theirs" {
		t.Errorf("the system-id is %q after tenant networks were disabled", got)
	}
}

func TestHostControllerIsAdopted(t *testing.T) {
	d := onHostWithSwitch(t)
	if d == nil {
		return
	}
	const nobody = 65534
	must(t, os.Chown("/run/ovn", nobody, nobody))
	host := d.sw.Controller("/run/ovn")
	host.Args = append(host.Args, "--user=nobody")
	start(t, host)
	c := New(Config{Dir: "/run/agent", Log: slog.New(slog.DiscardHandler)})
	own := d.sw.Controller(c.cfg.Dir)
	t.Cleanup(func() { must(t, own.Stop()) })
	for _, key := range []string{"first", "renewed"} {
		must(t, c.credentials().Write([]byte(key), []byte(key), []byte(key)))
		must(t, c.startController(t.Context(), d))
		for uid, allowed := range map[uint32]bool{nobody: true, nobody - 1: false} {
			read := exec.Command("cat", c.credentials().KeyFile(), c.credentials().CAFile())
			read.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid}}
			if out, err := read.CombinedOutput(); (err == nil) != allowed {
				t.Errorf("user %d reads the %s key: %v: %s", uid, key, err, out)
			}
		}
	}
	must(t, host.Stop())
	c.controllerSeen = time.Now()
	if must(t, c.startController(t.Context(), d)); own.PID() != 0 {
		t.Error("the agent's controller has started while the host's may be restarting")
	}
	c.controllerSeen = time.Now().Add(-restartGrace)
	if must(t, c.startController(t.Context(), d)); own.PID() == 0 {
		t.Error("no controller replaces the host's")
	}
}
