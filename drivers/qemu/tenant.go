package qemu

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cloudinit"
	"github.com/berthd/berth/drivers/qemu/machine"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	maxNICName = 20
	// firstRouteTable is the guest's routing table for the first of several networks.
	firstRouteTable = 100
	// mainRouteTable is the number of Linux's table "main".
	mainRouteTable = 254
	// A guest tries the rule for its own subnet before the rule for all other destinations.
	subnetRulePriority, sourceRulePriority = 32000, 32001
	// configureOnEveryBoot is vendor data that makes cloud-init apply the network config on every boot.
	// A disk can get other addresses under the same instance ID, as when a backup is restored.
	configureOnEveryBoot = "#cloud-config\nupdates: {network: {when: [boot, boot-new-instance]}}\n"
)

// addTenantNICs adds one NIC per tap to a VM without nic blocks, and sets the mode of all NICs on
// tenant networks.
func addTenantNICs(c *berthv1.QemuConfig, taps []drivers.Tap) {
	if len(c.GetNics()) == 0 {
		for _, tap := range taps {
			name := tap.Network
			if len(name) > maxNICName {
				name = fmt.Sprintf("%.11s-%.4x", name, sha256.Sum256([]byte(name)))
			}
			c.Nics = append(c.Nics, &berthv1.QemuNic{Name: name, Network: tap.Network, Model: "virtio"})
		}
	}
	for _, n := range c.GetNics() {
		if n.GetNetwork() != "" {
			n.Mode = machine.ModeTenant
		}
	}
}

// tapOf returns the task's tap on a network, or nil.
func tapOf(t *drivers.Task, network string) *drivers.Tap {
	if i := slices.IndexFunc(t.Network.Taps, func(tap drivers.Tap) bool { return tap.Network == network }); i >= 0 {
		return &t.Network.Taps[i]
	}
	return nil
}

// tenantNetworkConfig returns a static network config (version 2) for cloud-init. The first network
// of each address family provides the default route. With several networks, each also has a routing
// table for its own source addresses, except on a config drive, which cannot express that.
//
// Every route has a gateway, because cloud-init's sysconfig renderer (Rocky Linux 9, AlmaLinux 9) crashes
// on a route without one. A rule therefore sends traffic within the subnet to the main table.
func tenantNetworkConfig(taps []drivers.Tap, namespace, datasource string) string {
	type object = map[string]any
	ethernets, hasDefault := object{}, map[int]bool{}
	for i, tap := range taps {
		e := object{"match": object{"macaddress": tap.MAC}, "addresses": tap.Addresses, "mtu": tap.MTU}
		var routes, rules []object
		for _, text := range tap.Addresses {
			subnet, _ := netip.ParsePrefix(text) // an address that cloud-init rejects gets no route
			family := subnet.Addr().BitLen()
			at := slices.IndexFunc(tap.Routers, func(r string) bool { router, _ := netip.ParseAddr(r); return subnet.Contains(router) })
			if at < 0 {
				continue
			}
			anywhere := map[int]string{32: "0.0.0.0/0", 128: "::/0"}[family]
			if !hasDefault[family] {
				hasDefault[family], routes = true, append(routes, object{"to": anywhere, "via": tap.Routers[at]})
			}
			if table := firstRouteTable + i; len(taps) > 1 && datasource == cloudinit.NoCloud {
				// The metric keeps the default route in place in a guest that ignores tables.
				routes = append(routes, object{"to": anywhere, "via": tap.Routers[at], "table": table, "metric": 2000 + i})
				rules = append(rules,
					object{"from": subnet.Addr(), "to": subnet.Masked(), "table": mainRouteTable, "priority": subnetRulePriority},
					object{"from": subnet.Addr(), "table": table, "priority": sourceRulePriority})
			}
		}
		if len(routes) > 0 {
			e["routes"] = routes
		}
		if len(rules) > 0 {
			e["routing-policy"] = rules
		}
		if i == 0 && len(tap.DNSServers) > 0 {
			servers := object{"addresses": tap.DNSServers}
			if e["nameservers"] = servers; datasource == cloudinit.NoCloud {
				servers["search"] = []string{namespace + ".berth"}
			}
		}
		ethernets[fmt.Sprint("net", i)] = e
	}
	text, _ := json.Marshal(object{"version": 2, "ethernets": ethernets}) // all values are encodable
	return string(text)
}
