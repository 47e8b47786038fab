package network

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/berthd/berth/agent/internal/network/netns"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/testkit/netnstest"
	"github.com/berthd/berth/internal/testkit/suite"
)

// onHostWith runs test on a simulated host on which a firewall is installed, with a writable /etc.
func onHostWith(t *testing.T, program string, test func(*host)) {
	suite.Full(t)
	path, err := exec.LookPath(program)
	if err != nil {
		t.Skipf("%s is not installed (make firewalls)", program)
	}
	onHost(t, Config{}, func(h *host) {
		h.sh(`root=` + filepath.Dir(filepath.Dir(filepath.Dir(path))) + `; etc=/etc
			if [ "$root" != / ]; then
				mount -t overlay packages -o "lowerdir=$root/usr:/usr" /usr
				[ ! -d "$root/lib" ] || mount -t overlay packages -o "lowerdir=$root/lib:/usr/lib" /usr/lib
				etc=$root/etc:/etc
			fi
			mkdir /run/upper /run/work
			mount -t overlay packages -o "lowerdir=$etc,upperdir=/run/upper,workdir=/run/work" /etc`)
		test(h)
	})
}

// bridgeWorkload starts an allocation on a bridge that also serves VMs, and returns a check of its traffic.
func (h *host) bridgeWorkload() (works func()) {
	ns := h.setup(h.task(mode("bridge"), httpPort))
	h.serve(ns, ":80")
	h.serve(outside, ":443")
	h.check(h.hook.bridge.saveUser("vm", bridgeUser{VM: true}))
	dhcp, err := net.ListenPacket("udp4", fmt.Sprint(":", dhcpPort))
	h.check(err)
	h.Cleanup(func() { dhcp.Close() })
	return func() {
		h.Helper()
		h.repair()
		h.want(h.get(outside, "192.0.2.10:25000"), "192.0.2.1")
		h.want(h.get(ns, "192.0.2.1:443"), netnstest.Address)
		h.check(ns.Do(func() error {
			conn, err := net.Dial("udp4", fmt.Sprint("255.255.255.255:", dhcpPort))
			if err == nil {
				defer conn.Close()
				_, err = conn.Write([]byte("discover"))
			}
			return err
		}))
		h.check(dhcp.SetReadDeadline(time.Now().Add(5 * time.Second)))
		_, _, err := dhcp.ReadFrom(make([]byte, 16))
		h.check(err)
		h.want(fmt.Sprint(h.repair()), "0")
	}
}

func (h *host) removeVM() { h.check(os.Remove(filepath.Join(h.hook.bridge.usersDir(), "vm"))) }

func TestBesideUFW(t *testing.T) {
	onHostWith(t, "ufw", func(h *host) {
		h.sh("cp /usr/share/ufw/iptables/*.rules /usr/share/ufw/ufw.conf /etc/ufw; ufw default reject routed; ufw default deny outgoing; ufw --force enable")
		works := h.bridgeWorkload()
		defer h.removeVM()
		works()
		h.want(h.sh("bash -c 'timeout 5 cat </dev/tcp/10.212.0.2/80'"), "10.212.0.1")
		h.sh("ufw reload")
		works()
		// The operator's rules take precedence.
		h.sh("ufw route reject from 192.0.2.1")
		h.want(h.get(outside, "192.0.2.10:25000"), "unreachable")
	})
}

// background starts a program, and returns a function that stops it.
func (h *host) background(line ...string) (stop func()) {
	cmd := exec.Command(line[0], line[1:]...)
	h.check(cmd.Start())
	stop = func() { _ = cmd.Process.Signal(syscall.SIGTERM); _ = cmd.Wait() }
	h.Cleanup(stop)
	return stop
}

// serveOnHost answers connections to a port of the simulated host with "host".
func (h *host) serveOnHost(port string) net.Listener {
	l, err := net.Listen("tcp", netnstest.Address+port)
	h.check(err)
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			fmt.Fprint(c, "host")
			c.Close()
		}
	}()
	return l
}

func TestBesideFirewalld(t *testing.T) {
	onHostWith(t, "firewalld", func(h *host) {
		h.sh(`mkdir /run/dbus; echo '<busconfig><listen>unix:path=/run/dbus/system_bus_socket</listen><policy context="default">
			<allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/></policy></busconfig>' >/run/dbus/config`)
		h.background("dbus-daemon", "--nofork", "--config-file=/run/dbus/config")
		start := func() (stop func()) {
			stop = h.background("firewalld", "--nofork", "--nopid", "--log-target=console")
			if !delay.Poll(h.Context(), 2*time.Minute, func() bool { return exec.Command("firewall-cmd", "--state").Run() == nil }) {
				h.Fatal("firewalld does not start")
			}
			return stop
		}
		zone := func() string {
			name, err := callFirewalld[string]("zone.getZoneOfInterface", "s", "berth0")
			h.check(err)
			return name
		}
		stop := start()
		h.sh("firewall-cmd --add-port=9/tcp")
		works := h.bridgeWorkload()
		if _, err := h.hook.Repair(netnstest.Address); err == nil || !strings.Contains(err.Error(), "firewall-cmd --reload") {
			h.Errorf("before the zone is loaded: %v", err)
		}
		h.sh("firewall-cmd --query-port=9/tcp") // the operator's runtime settings remain
		h.sh("firewall-cmd --reload")
		works()
		h.want(zone(), bridgeZone)
		alloc := netns.Namespace("/run/berth/netns/a0")
		defer h.serveOnHost(":22").Close()
		defer h.serveOnHost(":53").Close()
		defer h.serveOnHost(":8080").Close()
		h.want(h.get(alloc, "192.0.2.10:22"), "unreachable")
		h.want(h.get(alloc, "192.0.2.10:8080"), "unreachable")
		h.want(h.get(alloc, "192.0.2.10:53"), "host")
		h.want(h.get(alloc, "192.0.2.10:25000"), "10.212.0.1")
		h.want(h.get(h.setup(h.task(mode("bridge"))), "10.212.0.2:80"), "10.212.0.3")
		h.teardown(h.tasks[1])
		h.sh("firewall-cmd --permanent --zone=berth --add-port=8080/tcp; firewall-cmd --reload")
		works()
		h.want(h.get(alloc, "192.0.2.10:8080"), "host")
		h.want(h.get(alloc, "192.0.2.10:22"), "unreachable")
		stop()
		start()
		h.want(h.get(alloc, "192.0.2.1:443"), "unreachable")
		works()
		h.removeVM()
		h.teardown(h.tasks[0])
		h.want(zone(), "")

		h.sh("firewall-cmd --zone=internal --add-interface=berth0")
		task := h.task(mode("bridge"))
		h.setup(task)
		h.teardown(task)
		h.want(zone(), "internal")
	})
}

func TestBesideDockersRules(t *testing.T) {
	suite.Full(t)
	onHost(t, Config{}, func(h *host) {
		if _, err := os.Stat("/proc/sys/net/bridge"); err != nil {
			h.Skip("this kernel cannot filter bridged frames without the module br_netfilter")
		}
		// A namespace on the operator's bridge stands in for the VM that has the tap.
		h.sh(`ip netns add guest; ip link add br0 up type bridge
			ip tuntap add bt0 mode tap; ip link set bt0 master br0 alias task
			for end in guest:1 outside:2; do
				ip link add "to-${end%:*}" master br0 up type veth peer name lan netns "${end%:*}"
				ip -n "${end%:*}" address add "198.51.100.${end#*:}/24" dev lan; ip -n "${end%:*}" link set lan up
			done
			iptables -P FORWARD DROP`)
		works := h.bridgeWorkload()
		defer h.removeVM()
		works()
		h.want(h.get("/run/netns/guest", "198.51.100.2:443"), "unreachable") // the policy is the operator's
		h.sh("iptables -N DOCKER-USER; iptables -A DOCKER-USER -j RETURN; iptables -I FORWARD -j DOCKER-USER")
		works()
		h.want(h.get("/run/netns/guest", "198.51.100.2:443"), "198.51.100.1")
		h.sh("ip link delete bt0")
		h.check(h.hook.RepairHostBridges(false))
		h.want(h.sh("iptables-save | grep -c br0 || true"), "0")
	})
}
