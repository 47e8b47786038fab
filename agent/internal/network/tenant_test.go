package network

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/network/capture"
	"github.com/berthd/berth/agent/internal/network/netns"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/internal/testkit/ovntest"
	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// tenantHost is a host with OVN, and the networks n1 and n2 on one router. Network N has the subnets
// 10.N.0.0/24 and fd0N::/64.
type tenantHost struct {
	*host
	ovn *ovntest.OVN
}

func onTenantHost(t *testing.T, test func(*tenantHost)) {
	onHost(t, Config{}, func(base *host) {
		h := &tenantHost{base, ovntest.Start(base.T)}
		h.chassis, h.standby.ZonesDir = h.ovn.LocalChassis("node"), h.TempDir()
		h.restart()
		script := "lr-add r"
		for _, n := range []string{"1", "2"} {
			script += strings.NewReplacer("#", n, "SWITCH", tenantnet.Switch("default", "n"+n), "DNS", tenantnet.DNSPort("default", "n"+n)).Replace(`
				-- ls-add SWITCH -- lsp-add SWITCH DNS -- lsp-set-type DNS localport -- lsp-set-addresses DNS ` + tenantnet.DNSMAC + `_10.#.0.2_fd0#::2
				-- lrp-add r r# 02:be:00:00:00:0# 10.#.0.1/24 fd0#::1/64 -- lsp-add SWITCH s# -- lsp-set-type s# router
				-- lsp-set-addresses s# router -- lsp-set-options s# router-port=r#`)
		}
		h.nb(script)
		test(h)
		for _, task := range h.tasks {
			h.teardown(task)
		}
		if ports, err := h.chassis.Ports(h.Context()); len(ports) > 0 || err != nil {
			h.Errorf("ports left: %v, %v", ports, err)
		}
	})
}

// nb runs ovn-nbctl. An underscore stands for a space within an argument.
func (h *tenantHost) nb(script string) {
	args := strings.Fields(script)
	for i := range args {
		args[i] = strings.ReplaceAll(args[i], "_", " ")
	}
	h.ovn.NBCtl(args...)
}

func grant(network, host int) *berthv1.AttachmentGrant {
	return &berthv1.AttachmentGrant{
		Network: fmt.Sprint("n", network), Port: fmt.Sprintf("p%d-%d", network, host), Mac: fmt.Sprintf("0a:00:00:00:%02d:%02d", network, host), Mtu: 1442,
		Addresses:  []string{fmt.Sprintf("10.%d.0.%d/24", network, host), fmt.Sprintf("fd0%d::%d/64", network, host)},
		Routers:    []string{fmt.Sprintf("10.%d.0.1", network), fmt.Sprintf("fd0%d::1", network)},
		DnsServers: []string{fmt.Sprintf("10.%d.0.2", network)},
	}
}

// addPort creates a grant's logical port, with port security.
func (h *tenantHost) addPort(g *berthv1.AttachmentGrant) *berthv1.AttachmentGrant {
	addresses := g.GetMac()
	for _, a := range berthv1.TenantAddresses(g) {
		addresses += "_" + a.GetAddress()
	}
	h.nb(fmt.Sprintf("lsp-add %s %s -- lsp-set-addresses %[2]s %[3]s -- lsp-set-port-security %[2]s %[3]s", tenantnet.Switch("default", g.GetNetwork()), g.GetPort(), addresses))
	return g
}

func (h *tenantHost) attached(grants ...*berthv1.AttachmentGrant) *hook.Task {
	t := h.task(mode(berthv1.NetworkTenant))
	t.Assigned.Assignment = &berthv1.Assignment{Attachments: grants}
	t.Event = func(kind, message string) { h.Logf("event %s: %s", kind, message) }
	return t
}

func (h *tenantHost) in(t *hook.Task, script string) string {
	h.Helper()
	return h.sh("nsenter --net=" + string(netns.Of(t.ID)) + " " + script)
}

func (h *tenantHost) eventually(what string, done func() bool) {
	h.Helper()
	for start := time.Now(); !done(); time.Sleep(20 * time.Millisecond) {
		if time.Since(start) > time.Minute {
			h.Fatal("timed out: " + what)
		}
	}
}

func TestTenantNetworks(t *testing.T) {
	onTenantHost(t, func(h *tenantHost) {
		both, client := h.attached(h.addPort(grant(1, 10)), h.addPort(grant(2, 10))), h.attached(h.addPort(grant(1, 11)))
		r, err := h.hook.Setup(h.Context(), both)
		h.check(err)
		h.want(r.Env["BERTH_ALLOC_IP"]+" "+r.Env["BERTH_NETWORK_N2_IP6"]+" "+r.Env["BERTH_NETWORK_N2_INTERFACE"], "10.1.0.10 fd02::10 eth1")
		h.want(h.in(both, "ip route show default"), "default via 10.1.0.1 dev eth0")
		h.want(h.in(both, "ip -o link show eth1 | grep -o 'mtu [0-9]*'"), "mtu 1442")
		h.serve(netns.Of(both.ID), ":80")
		from := h.setup(client)
		// The replies from eth1's addresses must not take the shorter way through eth0.
		for address, source := range map[string]string{"10.1.0.10": "10.1.0.11", "10.2.0.10": "10.1.0.11", "[fd01::10]": "fd01::11", "[fd02::10]": "fd01::11"} {
			h.want(h.get(from, address+":80"), source)
		}

		// The second change reverts the widening.
		for _, step := range [][3]string{{"10.2.0.0/23", "fd02::/63", "4"}, {"10.2.0.0/24", "fd02::/64", "0"}} {
			h.check(h.hook.tenant.widen(controller.Key{Namespace: "default", Name: "n2"}, tenantnet.Subnets(&berthv1.TenantNetwork{Subnets: step[:2]}),
				tenantnet.Subnets(&berthv1.TenantNetwork{Subnets: grant(2, 10).GetAddresses()})))
			h.want(h.in(both, "ip route show table all | grep -cE '^(10.2.0.0/23|fd02::/63) dev eth1' || true"), step[2])
		}

		zone := &berthv1.DNSZone{Domain: "corp.example", Networks: []string{"n2"}, Records: []*berthv1.DNSRecord{{Name: "db", Type: "A", Values: []string{"10.2.0.99"}}}}
		h.check(h.hook.tenant.resolvers.zones.save(controller.Key{Namespace: "default", Name: "corp"}, zone))
		h.want(h.resolve(both, "db db.other.berth. db.corp.example www.example"), "192.0.2.10 none 10.2.0.99 192.0.2.1")
		h.want(h.resolve(client, "db.corp.example"), "192.0.2.1") // forwarded
		overTCP := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) { return from.Dial(ctx, "tcp", "[fd01::2]:53") }}
		found, err := overTCP.LookupHost(h.Context(), "db.default.berth.")
		h.want(fmt.Sprint(found, err), "[192.0.2.10] <nil>")
		h.crash()
		h.eventually("the standby process serves the zone", func() bool { return h.resolve(both, "db.corp.example") == "10.2.0.99" })
		h.check(errors.Join(h.hook.Recover(h.Context(), both), h.hook.Recover(h.Context(), client)))
		h.want(h.resolve(both, "db"), "192.0.2.10")

		both.Assigned.Assignment.Attachments = []*berthv1.AttachmentGrant{grant(2, 10)}
		_, err = h.hook.Update(h.Context(), both)
		h.check(err)
		h.want(h.in(both, "ip route show default")+", "+h.in(both, "ip rule | grep -c ^32000 || true"), "default via 10.2.0.1 dev eth1, 0")
		h.want(h.get(from, "10.2.0.10:80")+" "+h.resolve(both, "db"), "10.1.0.11 192.0.2.10")
	})
}

func TestTenantPortsAreRepaired(t *testing.T) {
	suite.Full(t)
	onTenantHost(t, func(h *tenantHost) {
		server, client := h.attached(h.addPort(grant(1, 10))), h.attached(h.addPort(grant(2, 11)))
		h.serve(h.setup(server), ":80")
		from := h.setup(client)
		ports, err := h.chassis.Ports(h.Context())
		h.check(err)
		for _, remove := range []func(string) error{func(device string) error { return h.chassis.Unplug(h.Context(), device) }, removeLink} {
			for device := range ports {
				h.check(remove(device))
			}
			for _, want := range []string{"4 <nil>", "0 <nil>"} {
				h.want(fmt.Sprint(h.hook.RepairPorts(h.Context())), want)
			}
			h.want(h.get(from, "10.1.0.10:80")+" "+h.resolve(client, "db"), "10.2.0.11 192.0.2.10")
		}

		h.crash() // and reboot, with the ports still in the database of Open vSwitch
		h.node.BootId = "second"
		h.serve(h.setup(server), ":80")
		h.want(h.get(h.setup(client), "10.1.0.10:80"), "10.2.0.11")
	})
}

func TestTenantSetupSurvivesCrashes(t *testing.T) {
	suite.Full(t)
	onTenantHost(t, func(h *tenantHost) {
		grants := []*berthv1.AttachmentGrant{h.addPort(grant(1, 10)), h.addPort(grant(2, 10))}
		for step := range 10 { // Setup has five failpoints; each is followed by Setup once, and by Teardown once
			task, remaining, crash := h.attached(grants...), step/2+1, errors.New("crash")
			task.Fault = func(string) error {
				if remaining--; remaining == 0 {
					return crash
				}
				return nil
			}
			if _, err := h.hook.Setup(h.Context(), task); !errors.Is(err, crash) {
				h.Fatalf("step %d: got %v, want the crash", step, err)
			}
			h.crash()
			if step%2 == 0 {
				h.setup(task)
				h.want(h.resolve(task, "db"), "192.0.2.10")
			}
			h.teardown(task)
			h.want(fmt.Sprint(h.chassis.Ports(h.Context())), "map[] <nil>")
		}
	})
}

func TestTaskWaitsForItsPort(t *testing.T) {
	suite.Full(t)
	onTenantHost(t, func(h *tenantHost) {
		task, event := h.attached(grant(1, 10)), ""
		task.Event = func(_, message string) { event = message; h.addPort(grant(1, 10)) }
		h.setup(task)
		if !strings.Contains(event, `not installed the port on network "n1"`) {
			h.Errorf("event: %q", event)
		}
	})
}

// The host's stack sees every packet on the userspace datapath.
func TestWorkloadCannotReachHostThroughItsDevice(t *testing.T) {
	suite.Full(t)
	onTenantHost(t, func(h *tenantHost) {
		task := h.attached(h.addPort(grant(1, 10)))
		from := h.setup(task)
		device, err := h.hook.Device(task.ID, "")
		h.check(err)
		link, err := net.InterfaceByName(device)
		h.check(err)
		h.in(task, "ip route add 192.0.2.10 dev eth0")
		h.in(task, "ip neigh add 192.0.2.10 dev eth0 lladdr "+link.HardwareAddr.String())
		service, err := net.ListenPacket("udp", "192.0.2.10:7000")
		h.check(err)
		defer service.Close()

		var pcap bytes.Buffer
		ctx, cancel := context.WithTimeout(h.Context(), time.Minute)
		defer cancel()
		send := func(ns netns.Namespace, text string) {
			c, err := ns.Dial(ctx, "udp", "192.0.2.10:7000")
			h.check(err)
			defer c.Close()
			fmt.Fprint(c, text)
		}
		h.check(capture.Run(ctx, device, 0, 0, writerFunc(func(b []byte) {
			if pcap.Write(b); bytes.Contains(pcap.Bytes(), []byte("from the workload")) {
				cancel()
			} else {
				send(from, "from the workload")
			}
		})))
		ctx = h.Context()
		send("", "from the host")
		buf := make([]byte, 100)
		n, _, err := service.ReadFrom(buf)
		h.want(fmt.Sprint(string(buf[:n]), err, bytes.Contains(pcap.Bytes(), []byte("from the workload"))), "from the host<nil> true")
	})
}

type writerFunc func([]byte)

func (f writerFunc) Write(b []byte) (int, error) { f(b); return len(b), nil }
