package network

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/berthd/berth/agent/internal/network/netns"
	"github.com/berthd/berth/internal/testkit/netnstest"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const flush = "for t in nat filter; do for p in iptables ip6tables; do $p -t $t -F; $p -t $t -X; done; done"

func (h *host) repair() int {
	h.Helper()
	n, err := h.hook.Repair(h.node.GetAddress())
	h.check(err)
	h.check(h.hook.RepairHostBridges(true))
	return n
}

// dropped reports whether the firewall drops a connection from outside, without waiting for a timeout.
func (h *host) dropped(address string) bool {
	const count = `(iptables-save -c; ip6tables-save -c) | grep 'A BERTH-DROP.*-j DROP'`
	before := h.sh(count)
	_ = outside.Do(func() error {
		if c, err := net.DialTimeout("tcp", address, 300*time.Millisecond); err == nil {
			c.Close()
		}
		return nil
	})
	return h.sh(count) != before
}

func TestPortsOfTheHostAreNotTaken(t *testing.T) {
	onHost(t, Config{}, func(h *host) {
		h.defineCNI("mapped", mappedCNI)
		h.serve("", "192.0.2.10:40002")
		for _, name := range []string{"bridge", "cni/mapped"} {
			h.fails(h.task(mode(name), &berthv1.PortGrant{Port: 40000, Count: 3}), problem.Unsupported, "port 40002 is in use by a program on the host")
		}
		h.fails(h.task(mode("bridge"), &berthv1.PortGrant{Port: 80, HostAddress: "192.0.2.77"}), problem.Unavailable, "does not have the host address")
		h.fails(h.task(mode("bridge"), &berthv1.PortGrant{Port: 80, HostAddress: "::"}), problem.Unsupported, "no IPv6 subnet")
		// The port is ephemeral, so only the collision gets it reported.
		h.want(fmt.Sprint(h.hook.HostPorts("/", berthv1.PortRange{})), "[127.0.0.53:53/tcp 127.0.0.53:53/udp 40002]")

		h.setup(h.task(mode("bridge"), &berthv1.PortGrant{Port: 40002, Protocol: "udp"}, &berthv1.PortGrant{Port: 40002, Protocol: "tcp", HostAddress: "127.0.0.1"}))
		h.want(h.get(outside, "192.0.2.10:40002"), "192.0.2.1")

		task := h.task(mode("bridge"), httpPort)
		h.setup(task)
		h.restart()
		h.check(h.hook.Recover(h.Context(), task))
		if _, err := net.Listen("tcp", ":25000"); !errors.Is(err, syscall.EADDRINUSE) {
			h.Errorf("listening on a mapped port: %v", err)
		}
		h.teardown(task)
		h.serve("", ":25000")
	})
}

func TestProtocolsAddressesAndRanges(t *testing.T) {
	onHost(t, Config{Subnet6: "fd00:b::/64"}, func(h *host) {
		local := h.setup(h.task(mode("bridge"), &berthv1.PortGrant{Port: 8000, To: 80, Protocol: "tcp", HostAddress: "127.0.0.1"}))
		public := h.setup(h.task(mode("bridge"),
			&berthv1.PortGrant{Port: 8000, To: 90, Count: 3, Protocol: "tcp", HostAddress: netnstest.Address},
			&berthv1.PortGrant{Port: 10000, Count: 1000, Protocol: "tcp", HostAddress: "::"}))
		h.serve(local, ":80")
		h.serve(public, ":92")
		h.serve(public, ":10999")
		h.want(h.get("", "127.0.0.1:8000"), "10.212.0.1")
		h.want(h.get(public, "10.212.0.1:8000"), "10.212.0.1")
		h.want(h.get(outside, "192.0.2.10:8000"), "unreachable")
		h.want(h.get(outside, "192.0.2.10:8002"), "192.0.2.1")
		h.want(h.get(outside, "[2001:db8::10]:8002"), "unreachable")
		h.want(h.get(outside, "[2001:db8::10]:10999"), "2001:db8::1")
		h.want(h.get(outside, "192.0.2.10:10999"), "unreachable")
		h.sh("ip -n outside route add 10.212.0.0/22 via 192.0.2.10")
		h.want(h.get(outside, "10.212.0.1:8000"), "unreachable")
	})
}

func TestUDPClientReachesTheSuccessor(t *testing.T) {
	onHost(t, Config{}, func(h *host) {
		client, err := outside.Dial(h.Context(), "udp", "192.0.2.10:5000")
		h.check(err)
		defer client.Close()
		for range 2 {
			_, _ = client.Write([]byte("early")) // creates a flow that leads nowhere
			task := h.task(mode("bridge"), &berthv1.PortGrant{Port: 5000, Protocol: "udp"})
			var server net.PacketConn
			h.check(h.setup(task).Do(func() (err error) { server, err = net.ListenPacket("udp", ":5000"); return err }))
			for range 2 { // the first write may only report the early packet's rejection
				_, _ = client.Write([]byte("x"))
			}
			h.check(server.SetDeadline(time.Now().Add(20 * time.Second)))
			_, _, err := server.ReadFrom(make([]byte, 8))
			h.check(errors.Join(err, server.Close()))
			h.teardown(task)
		}
	})
}

func TestUnpublishedPortsAreClosed(t *testing.T) {
	onHost(t, Config{Subnet6: "fd00:b::/64"}, func(h *host) {
		h.sh("iptables -A FORWARD -j ACCEPT; ip -n outside route add 10.212.0.0/22 via 192.0.2.10; ip -n outside route add fd00:b::/64 via 2001:db8::10")
		task := h.task(mode("bridge"), &berthv1.PortGrant{Name: "http", Port: 25000, To: 80})
		ns := h.setup(task)
		h.serve(ns, ":80")
		h.want(h.get(outside, "[2001:db8::10]:25000"), "2001:db8::1")
		h.want(fmt.Sprint(h.dropped("10.212.0.2:80"), h.dropped("10.212.0.2:81"), h.dropped("[fd00:b::2]:81")), "true true true")

		task.Group.Services = []*berthv1.Service{{Name: "web", Port: "http", AddressMode: "alloc"}}
		_, err := h.hook.Update(h.Context(), task)
		h.check(err)
		h.want(h.get(outside, "10.212.0.2:80"), "192.0.2.1")
		h.want(fmt.Sprint(h.dropped("10.212.0.2:81")), "true")
	})
}

const mappedCNI = `{"type": "bridge", "bridge": "lan0", "isDefaultGateway": true, "ipMasq": true,
	"dns": {"nameservers": ["192.0.2.1"], "search": ["example"]},
	"ipam": {"type": "host-local", "dataDir": "/run/berth/bridges", "subnet": "10.98.0.0/24"}},
	{"type": "portmap", "capabilities": {"portMappings": true}}`

func TestRepair(t *testing.T) {
	onHost(t, Config{}, func(h *host) {
		h.defineCNI("mapped", mappedCNI)
		bridged, plugged := h.setup(h.task(mode("bridge"), httpPort)), h.setup(h.task(mode("cni/mapped"), &berthv1.PortGrant{Port: 25001, To: 80}))
		h.serve(bridged, ":80")
		h.serve(plugged, ":80")
		h.serve(outside, ":443")
		const rules = "iptables-save | grep ^-A | sort"
		intact := h.sh(rules)
		h.want(fmt.Sprint(h.repair()), "0")
		restartAgent := func() {
			h.restart()
			for _, task := range h.tasks {
				h.check(h.hook.Recover(h.Context(), task))
			}
		}
		for damage, then := range map[string]func(){
			flush + "; echo 0 >/proc/sys/net/ipv4/ip_forward": func() {},
			flush:                                 restartAgent,
			"iptables -t nat -F PREROUTING":       func() {},
			"iptables-save | iptables-restore -n": func() { h.sh(flush) },
			// A saved ruleset has a mapping of an allocation that is gone.
			"iptables -t nat -I BERTH-DNAT-berth0 -p tcp -m comment --comment berth_berth0_000000000000 -j DNAT --to 10.212.0.9": func() {},
		} {
			h.sh(damage)
			then()
			h.repair()
			h.want(h.sh(rules), intact)
			for i, ns := range []netns.Namespace{bridged, plugged} {
				h.want(h.get(outside, fmt.Sprint("192.0.2.10:", 25000+i)), "192.0.2.1")
				h.want(h.get(ns, "192.0.2.1:443"), netnstest.Address)
			}
		}
		h.teardown(h.tasks[1])
		h.want(fmt.Sprint(h.repair()), "0")

		for address, want := range map[string]string{"127.0.0.1": "unreachable", netnstest.Address: "192.0.2.1"} {
			h.node.Address = address
			h.repair()
			h.want(h.get(outside, "192.0.2.10:25000"), want)
		}
	})
}

func TestRulesPrecedeACatchAll(t *testing.T) {
	onHost(t, Config{}, func(h *host) {
		h.sh("iptables -A FORWARD -j REJECT")
		h.serve(h.setup(h.task(mode("bridge"), httpPort, &berthv1.PortGrant{Port: 25001, To: 81})), ":80")
		h.want(h.get(outside, "192.0.2.10:25000"), "192.0.2.1")
		for _, damage := range []string{
			flush + "; iptables -A FORWARD -s 192.0.2.99 -j DROP; iptables -A FORWARD -m comment --comment 'the rest' -j REJECT",
			"iptables -I FORWARD 2 -j REJECT",
		} {
			h.sh(damage)
			h.repair()
			h.want(h.get(outside, "192.0.2.10:25000"), "192.0.2.1")
			h.want(fmt.Sprint(h.repair()), "0")
		}
		// A specific rule of the owner takes precedence.
		h.sh(flush + "; iptables -A FORWARD -s 192.0.2.1 -j REJECT; iptables -A FORWARD -j REJECT")
		h.repair()
		h.want(h.get(outside, "192.0.2.10:25000"), "unreachable")
	})
}

// A job may publish ports 53 and 67 on all addresses without displacing the agent's own servers.
func TestMappedDNSAndDHCPPorts(t *testing.T) {
	onHost(t, Config{}, func(h *host) {
		h.setup(h.task(mode("bridge"), &berthv1.PortGrant{Port: dhcpPort}))
		stop, err := serveDHCP(segment{h.hook.bridge.Name, h.hook.bridge.gateway(), 1500}, func(net.HardwareAddr) *lease { return nil })
		h.check(err)
		stop()

		// The host has a resolver on port 53, so the mapping's socket and rule are tested separately.
		dns := berthv1.PortRange{First: dnsPort, Last: dnsPort}
		if _, err := bindPort(dns); !errors.Is(err, syscall.EADDRINUSE) {
			h.Errorf("binding the port of the host's resolver: %v", err)
		}
		h.check(h.setup(h.task(mode("none"))).Do(func() error {
			sockets, err := bindPort(dns)
			closeAll(sockets)
			return err
		}))
		h.sh("iptables -t nat -A BERTH-DNAT-berth0 -p udp --dport 53 -j DNAT --to 10.212.0.2")
		task := h.task(mode("host"))
		h.setup(task)
		h.want(h.resolve(task, "db"), "192.0.2.10")
	})
}

func TestRulesOfEarlierReleasesAreReplaced(t *testing.T) {
	onHost(t, Config{}, func(h *host) {
		h.sh(`iptables -A FORWARD -m comment --comment berth -i berth0 -j ACCEPT
			iptables -t nat -A POSTROUTING -m comment --comment berth -s 10.212.0.0/22 ! -o berth0 -j MASQUERADE`)
		h.setup(h.task(mode("bridge")))
		h.want(h.sh("iptables-save | grep -- '--comment berth ' || true"), "")
	})
}

func TestDNSOfCNINetworks(t *testing.T) {
	onHost(t, Config{}, func(h *host) {
		h.defineCNI("mapped", mappedCNI)
		h.check(outside.Do(func() error { netnstest.ServeDNS(h, "192.0.2.1:53", "192.0.2.99"); return nil }))
		plain, custom := h.task(mode("cni/mapped")), h.task(&berthv1.Network{Mode: "cni/mapped", Dns: &berthv1.NetworkDNS{}})
		h.setup(plain)
		h.setup(custom)
		h.want(h.sh("grep search "+plain.StateDir+"/resolv.conf"), "search default.berth example")
		h.want(h.resolve(plain, "www.example db"), "192.0.2.99 192.0.2.10")
		h.want(h.resolve(custom, "www.example"), "192.0.2.1")
	})
}

func TestParseSockets(t *testing.T) {
	const table = `  sl  local_address rem_address   st
   0: 7F00007F:1F90 00000000:0000 0A
   1: 00000000000000000000000000000000:0016 00000000000000000000000000000000:0000 0A
   2: 00000000:0035 00000000:0000 07
   3: 00000000:0036 01010101:0035 01`
	for protocol, want := range map[string]string{"tcp": "[127.0.0.127:8080/tcp 22/tcp]", "udp": "[0.0.0.0:53/udp]"} {
		if got := fmt.Sprint(parseSockets(strings.NewReader(table), protocol)); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func FuzzParseSockets(f *testing.F) {
	f.Add("0: 0100007F:1F90 00000000:0000 0A")
	f.Fuzz(func(t *testing.T, text string) {
		for _, p := range parseSockets(strings.NewReader(text), "tcp") {
			if _, err := netip.ParseAddr(p.Address); p.First == 0 || err != nil && p.Address != "" {
				t.Errorf("%q has the port %v", text, p)
			}
		}
	})
}

func FuzzParseRuleset(f *testing.F) {
	f.Add("*nat\n:CNI-A - [0:0]\n-A OUTPUT -j CNI-A\n-A CNI-A -m comment --comment \"id: \\\"a\\\"\" -j CNI-A\nCOMMIT\n")
	f.Fuzz(func(t *testing.T, text string) {
		s := parseRuleset(text)
		for _, r := range s.pluginRules("a", nil) {
			if !r.in().ofCNI() && !r.target().ofCNI() || !slices.ContainsFunc(s.rules, func(o rule) bool { return o.Spec == r.Spec }) {
				t.Errorf("%q has the plugin rule %v", text, r)
			}
		}
	})
}

func TestFailedUpdateIsRepeated(t *testing.T) {
	onHost(t, Config{}, func(h *host) {
		task := h.task(mode("bridge"), httpPort)
		h.serve(h.setup(task), ":80")
		task.Resolved.Ports = []*berthv1.PortGrant{{Port: 25001, To: 80}}
		const users = "/run/berth/bridges/berth0/users"
		h.sh("mv " + users + " " + users + ".saved && touch " + users)
		for range 2 {
			if _, err := h.hook.Update(h.Context(), task); err == nil {
				h.Error("the update succeeded although its mappings were not recorded")
			}
		}
		h.sh("rm " + users + " && mv " + users + ".saved " + users)
		_, err := h.hook.Update(h.Context(), task)
		h.check(err)
		h.want(h.get(outside, "192.0.2.10:25001"), "192.0.2.1")
	})
}
