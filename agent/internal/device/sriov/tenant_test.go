package sriov

import (
	"cmp"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/berthd/berth/agent/internal/device/devicetest"
	"github.com/berthd/berth/agent/internal/network"
	"github.com/berthd/berth/agent/internal/network/dns"
	"github.com/berthd/berth/agent/internal/network/netns"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/internal/testkit/netnstest"
	"github.com/berthd/berth/internal/testkit/ovntest"
	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A veth pair stands in for the VF and the PF. OVN and both hooks are real.
func TestVFNextToTenantNetworks(t *testing.T) {
	suite.Full(t)
	if !netnstest.Enter(t) {
		return
	}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const pf, vf = "0000:01:00.0", "0000:01:10.0"
	h := devicetest.NewHost(t)
	pfDir, vfDir := h.Add(pf, "0200", "8086", "igb", "1"), h.Add(vf, "0200", "8086", "igbvf", "2")
	h.Symlink(pfDir+"/virtfn0", "../"+vf)
	h.Symlink(vfDir+"/physfn", "../"+pf)
	netnstest.Shell(t, "ip link add pf0 up type veth peer name eth1 address "+derivedMAC("", vf).String()+" && ip address add 198.18.0.1/24 dev pf0")
	for name, dir := range map[string]string{"pf0": pfDir, "eth1": vfDir} { // the allocation has an eth1 too
		link, err := netlink.LinkByName(name)
		check(err)
		h.File(dir+"/net/"+name+"/ifindex", fmt.Sprint(link.Attrs().Index))
	}
	listVFs = func(netlink.Link) []netlink.VfInfo {
		return []netlink.VfInfo{{Mac: derivedMAC("", vf), Spoofchk: true}}
	}
	devices := h.Manager(New(h.Bus, []PF{{Name: pf, FirstAddress: netip.MustParsePrefix("198.18.0.10/24")}}))

	o, names := ovntest.Start(t), dns.New(dns.Config{Log: slog.New(slog.DiscardHandler)})
	networks, err := network.New(network.Config{}, names)
	check(err)
	defer networks.Close()
	networks.ConfigureStandby(network.StandbyConfig{ZonesDir: t.TempDir()})
	check(networks.EnableTenantNetworks(o.LocalChassis("node"), names))

	task := h.Task("a", "exec", "vf", vf)
	task.StateDir, task.Node = t.TempDir()+"/network", &berthv1.Node{Address: netnstest.Address}
	task.Assigned = &berthv1.Alloc{Namespace: "default", Group: "g", Assignment: &berthv1.Assignment{}}
	task.Group = &berthv1.Group{Network: &berthv1.Network{Mode: berthv1.NetworkTenant}}
	task.Driver = drivers.Info{Capabilities: []drivers.Capability{drivers.CapNetwork}}
	task.Expand, task.Fault = func(_, text string) (string, error) { return text, nil }, func(string) error { return nil }
	task.Event = func(kind, message string) { t.Log(kind, message) }
	for _, n := range []string{"1", "2"} {
		g := &berthv1.AttachmentGrant{
			Network: "n" + n, Port: "p" + n, Mac: "0a:00:00:00:00:0" + n, Mtu: 1442,
			Addresses: []string{"10." + n + ".0.3/24"}, Routers: []string{"10." + n + ".0.1"}, DnsServers: []string{"10." + n + ".0.2"},
		}
		task.Assigned.Assignment.Attachments = append(task.Assigned.Assignment.Attachments, g)
		sw, port := tenantnet.Switch("default", g.GetNetwork()), tenantnet.DNSPort("default", g.GetNetwork())
		o.NBCtl("ls-add", sw, "--", "lsp-add", sw, g.GetPort(), "--", "lsp-set-addresses", g.GetPort(), g.GetMac(),
			"--", "lsp-add", sw, port, "--", "lsp-set-type", port, "localport", "--", "lsp-set-addresses", port, tenantnet.DNSMAC+" "+g.GetDnsServers()[0])
	}
	attached, err := networks.Setup(t.Context(), task)
	check(err)
	task.Resolved.Network = attached.Network
	granted, err := devices.Setup(t.Context(), task)
	check(err)
	if got := granted.Env["BERTH_VF0_INTERFACE"] + " " + attached.Env["BERTH_NETWORK_N2_INTERFACE"]; got != "vf0 eth1" {
		t.Errorf("interfaces: %s", got)
	}

	l, err := net.Listen("tcp", "198.18.0.1:80")
	check(err)
	defer l.Close()
	ns := netns.Namespace(attached.Network.Namespace)
	reaches := func(sources map[string]string) {
		t.Helper()
		for address, want := range sources {
			c, err := ns.Dial(t.Context(), "tcp", address)
			check(err)
			if c.Close(); !strings.HasPrefix(c.LocalAddr().String(), want+":") {
				t.Errorf("connected to %s from %s, want %s", address, c.LocalAddr(), want)
			}
		}
	}
	sources := map[string]string{"198.18.0.1:80": "198.18.0.10", "10.1.0.2:53": "10.1.0.3", "10.2.0.2:53": "10.2.0.3"}
	reaches(sources)

	t.Log("a repair of the attachments leaves the VF alone")
	port, err := networks.Device(task.ID, "n2")
	check(err)
	netnstest.Shell(t, "ip link delete "+port)
	_, err = networks.RepairPorts(t.Context())
	check(err)
	reaches(sources)
	if got := netnstest.Shell(t, "nsenter --net="+string(ns)+" ip route show default"); got != "default via 10.1.0.1 dev eth0" {
		t.Errorf("default route: %s", got)
	}
	check(cmp.Or(devices.Teardown(t.Context(), &task.Alloc), networks.Teardown(t.Context(), &task.Alloc)))
}
