package network

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/core/resources"
	"github.com/berthd/berth/agent/internal/network/netns"
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/internal/testkit/netnstest"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// policyStore holds only an egress policy.
type policyStore struct {
	resources.Store
	status *berthv1.EgressPolicyStatus
}

func (s policyStore) Resources() ([]*berthv1.Resource, bool, error) {
	kind := securitykind.EgressPolicy
	return []*berthv1.Resource{{Kind: kind.Name, Name: kind.FixedName, Status: &berthv1.ResourceStatus{Details: resource.Encode(s.status)}}}, true, nil
}

// usePolicy makes the neighbor's network the management network, and gives the neighbor addresses outside it.
func (h *host) usePolicy() {
	h.sh(`for a in 203.0.113.1/32 192.0.2.2/24 192.0.2.3/24 "2001:db8:1::1/128 nodad"; do ip -n outside address add $a dev eth0; done
		ip -6 route add default via 2001:db8::1`)
	cache, err := resources.Load(policyStore{status: &berthv1.EgressPolicyStatus{
		Denied: []string{"192.0.2.0/25", "192.0.2.128/25", "2001:db8::/64"}, Allowed: []string{"192.0.2.2/32"}, Endpoints: []string{"192.0.2.3:81"},
	}})
	h.check(err)
	h.hook.UseEgressPolicy(cache)
	h.hook.confinement.published = &berthv1.Known{PublishedPorts: []*berthv1.PublishedPorts{
		{Address: "192.0.2.1", Protocol: "tcp", First: 81, Last: 90}, {Address: netnstest.Address, Protocol: "tcp", First: 81, Last: 81},
	}}
}

func (h *host) confined(namespace, id string, ports ...*berthv1.PortGrant) *hook.Task {
	t := h.task(mode("bridge"), ports...)
	t.Assigned.Namespace, t.Job, t.Group.EnforceEgress = namespace, &berthv1.Job{NamespaceId: id}, true
	return t
}

// unreachable checks that no connection to the addresses succeeds. Each must accept one from control.
func (h *host) unreachable(from, control netns.Namespace, addresses ...string) {
	h.Helper()
	var wg sync.WaitGroup
	for _, address := range addresses {
		if h.get(control, address) == "unreachable" {
			h.Errorf("the control cannot reach %s", address)
		}
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(h.Context(), 500*time.Millisecond)
			defer cancel()
			if c, err := from.Dial(ctx, "tcp", address); err == nil {
				c.Close()
				h.Errorf("%s reaches %s", from, address)
			}
		})
	}
	wg.Wait()
}

func (h *host) reachable(from netns.Namespace, addresses ...string) {
	h.Helper()
	for _, address := range addresses {
		if h.get(from, address) == "unreachable" {
			h.Errorf("%s cannot reach %s", from, address)
		}
	}
}

func TestConfinement(t *testing.T) {
	for _, bridgeNetfilter := range []string{"0", "1"} {
		t.Run("br_netfilter="+bridgeNetfilter, func(t *testing.T) {
			onHost(t, Config{Subnet6: "fd00:b::/64"}, func(h *host) {
				h.sh("for f in /proc/sys/net/bridge/bridge-nf-call-ip*; do [ ! -e $f ] || echo " + bridgeNetfilter + " >$f; done")
				h.usePolicy()
				testConfinement(h)
			})
		})
	}
}

func testConfinement(h *host) {
	private := &berthv1.PortGrant{Port: 25001, To: 81, HostAddress: "127.0.0.1"}
	web, sibling := h.setup(h.confined("a", "", httpPort, private)), h.setup(h.confined("a", ""))
	other, successor, operator := h.setup(h.confined("b", "")), h.setup(h.confined("a", "new")), h.setup(h.task(mode("bridge")))
	for _, ns := range []netns.Namespace{web, outside, ""} {
		h.serve(ns, ":80")
		h.serve(ns, ":81")
	}
	internal := []string{"192.0.2.10:80", "10.212.0.1:80", "192.0.2.1:80", "192.0.2.3:80", "[2001:db8::10]:80", "[fd00:b::1]:80", "[2001:db8::1]:80"}
	h.unreachable(other, operator, internal...)
	h.reachable(other, "203.0.113.1:80", "[2001:db8:1::1]:80", "192.0.2.2:80", "192.0.2.3:81", "192.0.2.1:81", "192.0.2.10:81",
		"192.0.2.10:25000", "[2001:db8::10]:25000")
	for _, from := range []netns.Namespace{other, successor, operator} {
		h.unreachable(from, sibling, "10.212.0.2:80", "[fd00:b::2]:80")
	}
	h.unreachable(other, sibling, "10.212.0.1:25001")
	h.reachable(outside, "192.0.2.10:25000")
	h.reachable("", "10.212.0.2:80", "127.0.0.1:25001")

	h.Log("a repair restores the tables, and leaves intact ones alone")
	repair := func(want int) {
		if repaired, err := h.hook.Repair(netnstest.Address); repaired != want || err != nil {
			h.Errorf("made %d repairs, want %d: %v", repaired, want, err)
		}
	}
	repair(0)
	c := &nftables.Conn{}
	c.DelTable(&nftables.Table{Family: nftables.TableFamilyBridge, Name: "berth-berth0"})
	c.FlushTable(&nftables.Table{Family: nftables.TableFamilyINet, Name: "berth-berth0"})
	h.check(c.Flush())
	h.reachable(other, "10.212.0.2:80", "192.0.2.10:80")
	repair(2)
	h.unreachable(other, "", "10.212.0.2:80", "192.0.2.10:80")
}

func TestSourceChecks(t *testing.T) {
	onHost(t, Config{Subnet6: "fd00:b::/64"}, func(h *host) {
		h.usePolicy()
		victim, sender := h.setup(h.confined("a", "")), h.setup(h.confined("a", ""))
		in := func(ns netns.Namespace, script string) string {
			return h.sh("nsenter --net=" + string(ns) + " sh -ec '" + script + "'")
		}
		var listener net.PacketConn
		h.check(outside.Do(func() (err error) { listener, err = net.ListenPacket("udp", ":82"); return err }))
		defer listener.Close()
		send := func(from, to, text string) {
			h.check(sender.Do(func() error {
				c, err := net.DialUDP("udp", &net.UDPAddr{IP: net.ParseIP(from)}, net.UDPAddrFromAddrPort(netip.MustParseAddrPort(to)))
				if err == nil {
					_, err = c.Write([]byte(text))
					c.Close()
				}
				return err
			}))
		}
		receive := func() string {
			buf := make([]byte, 20)
			h.check(listener.SetDeadline(time.Now().Add(20 * time.Second)))
			n, _, err := listener.ReadFrom(buf)
			h.check(err)
			return string(buf[:n])
		}
		for _, c := range []struct{ own, taken, to string }{{"10.212.0.3", "10.212.0.2", "203.0.113.1:82"}, {"fd00:b::3", "fd00:b::2", "[2001:db8:1::1]:82"}} {
			send(c.own, c.to, "resolved")
			h.want(receive(), "resolved")
			in(sender, "ip address add "+c.taken+" dev eth0 nodad 2>/dev/null")
			send(c.taken, c.to, "forged")
			send(c.own, c.to, "own")
			h.want(receive(), "own")
		}

		h.Log("the node does not learn the sender's MAC address for the victim's")
		in(sender, "ip neighbour flush dev eth0")
		send("10.212.0.2", "203.0.113.1:82", "forged")
		send("fd00:b::2", "[2001:db8:1::1]:82", "forged")
		senderMAC := in(sender, `ip -br link show eth0 | awk "{print \$3}"`)
		if entries := h.sh("ip neighbour show 10.212.0.2; ip neighbour show fd00:b::2"); strings.Contains(entries, senderMAC) {
			h.Errorf("the node has learned %s", entries)
		}
		h.serve(victim, ":80")
		h.reachable("", "10.212.0.2:80", "[fd00:b::2]:80")
	})
}

func TestUpgradeKeepsTrafficBetweenNamespaces(t *testing.T) {
	onHost(t, Config{}, func(h *host) {
		h.sh("for f in /proc/sys/net/bridge/bridge-nf-call-ip*; do [ ! -e $f ] || echo 0 >$f; done")
		var old []netns.Namespace
		for _, namespace := range []string{"a", "b"} {
			task := h.task(mode("bridge"))
			task.Assigned.Namespace = namespace
			old = append(old, h.setup(task))
			h.serve(old[len(old)-1], ":80")
			a, err := h.hook.load(&task.Alloc)
			h.check(err)
			a.Separated = false // as the last release stored it
			h.check(errors.Join(a.save(), a.Bridge.saveUser(task.ID, bridgeUser{Addresses: a.addresses()})))
		}
		h.restart()
		h.usePolicy()
		for _, task := range h.tasks {
			h.check(h.hook.Recover(h.Context(), task))
		}
		h.reachable(old[0], "10.212.0.3:80")

		h.Log("a new allocation is separated from the old ones of other namespaces, in both directions")
		added := h.setup(h.confined("a", ""))
		h.serve(added, ":80")
		h.reachable(old[0], "10.212.0.3:80")
		h.unreachable(old[1], old[0], "10.212.0.4:80")
		h.unreachable(added, old[0], "10.212.0.3:80")

		h.Log("so is an old one that gets enforce_egress")
		h.tasks[0].Group.EnforceEgress = true
		_, err := h.hook.Update(h.Context(), h.tasks[0])
		h.check(err)
		h.unreachable(old[1], added, "10.212.0.2:80")
	})
}

func TestProbeLeavesNoTables(t *testing.T) {
	onHost(t, Config{}, func(h *host) {
		h.want(h.hook.Attributes()["network.bridge"], "ready")
		tables, err := new(nftables.Conn).ListTables()
		h.check(err)
		if !h.hook.firewallWorks.Load() || slices.ContainsFunc(tables, func(t *nftables.Table) bool { return t.Name == "berth-probe" }) {
			h.Errorf("the probe's result is %v, and the node has the tables %v", h.hook.firewallWorks.Load(), tables)
		}
	})
}

func TestNATIsRepairedWhileIsolationFails(t *testing.T) {
	onHost(t, Config{}, func(h *host) {
		h.serve(h.setup(h.task(mode("bridge"), httpPort)), ":80")
		// The kernel lets only the socket that created this table change it.
		const ownerFlag = 2
		c, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
		h.check(err)
		defer c.Close()
		tables := &nftables.Conn{}
		tables.DelTable(&nftables.Table{Family: nftables.TableFamilyBridge, Name: "berth-berth0"})
		h.check(tables.Flush())
		attributes, err := netlink.MarshalAttributes([]netlink.Attribute{
			{Type: unix.NFTA_TABLE_NAME, Data: []byte("berth-berth0\x00")}, {Type: unix.NFTA_TABLE_FLAGS, Data: []byte{0, 0, 0, ownerFlag}},
		})
		h.check(err)
		message := func(kind netlink.HeaderType, data ...byte) netlink.Message {
			return netlink.Message{Header: netlink.Header{Type: kind, Flags: netlink.Request}, Data: data}
		}
		_, err = c.SendMessages([]netlink.Message{
			message(unix.NFNL_MSG_BATCH_BEGIN, 0, 0, 0, unix.NFNL_SUBSYS_NFTABLES),
			message(unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_NEWTABLE, append([]byte{unix.NFPROTO_BRIDGE, 0, 0, 0}, attributes...)...),
			message(unix.NFNL_MSG_BATCH_END, 0, 0, 0, unix.NFNL_SUBSYS_NFTABLES),
		})
		h.check(err)
		h.sh("iptables -t nat -F")
		if _, err := h.hook.Repair(netnstest.Address); err == nil {
			h.Error("the repair did not report the table")
		}
		h.reachable(outside, "192.0.2.10:25000")
	})
}
