package jobspec

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/jobspec/internal/syntax"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Limits of a group's attach blocks.
const (
	maxAttachments      = 8
	maxSecurityGroups   = 16
	maxAllowedAddresses = 32
	maxFixedAddresses   = 1024
)

// attachments checks the attach blocks of the group at path.
func (c *checker) attachments(job *berthv1.Job, g *berthv1.Group, path string) {
	n, at := g.GetNetwork(), path+".network"
	switch count, tenant := len(n.GetAttachments()), g.NetworkMode() == berthv1.NetworkTenant; {
	case count == 0 && tenant:
		c.add(at+".mode", `add attach "NETWORK" {}`, `network mode "tenant" needs an attach block`)
	case count > 0 && !tenant:
		c.add(at+".mode", "remove mode", "network mode %q cannot have attach blocks", syntax.Clip(n.GetMode()))
	case count > maxAttachments:
		c.add(at+".attachments", "", "the group has %d attach blocks; the limit is %d", count, maxAttachments)
	case count > 0:
		c.tenantPorts(job, g, at)
		if n.GetIngressMbit() > 0 || n.GetEgressMbit() > 0 {
			c.add(at, "move the limits into an attach block", "ingress_mbit and egress_mbit apply to each attachment")
		}
		for i, key := range elementKeysOf(g, "services") {
			if g.GetServices()[i].GetAddressMode() == "node" {
				c.add(path+".services["+key+"].address_mode", "remove address_mode", "a service on a tenant network has no port on the node")
			}
		}
		for i, key := range elementKeysOf(n, "attachments") {
			c.attachment(n.GetAttachments()[i], at+".attachments["+key+"]")
			c.fixedAddresses(job, g, n.GetAttachments()[i], at+".attachments["+key+"]")
		}
	}
}

// tenantPorts checks port blocks, which only name the ports that the tasks listen on.
func (c *checker) tenantPorts(job *berthv1.Job, g *berthv1.Group, path string) {
	for i, key := range elementKeysOf(g.GetNetwork(), "ports") {
		switch p, at := g.GetNetwork().GetPorts()[i], path+".ports["+key+"]"; {
		case p.GetStatic() != 0 || p.GetHostAddress() != "":
			c.add(at, "set the number with to, and use a floating_ip for outside access", "a port on a tenant network is not published on the node")
		case p.GetTo() == 0 && !(job.IsGang(g) && p.GetName() == berthv1.RendezvousPort):
			c.add(at+".to", "set to = NUMBER", "port %q on a tenant network needs a number", p.GetName())
		}
	}
}

func (c *checker) attachment(a *berthv1.NetworkAttach, path string) {
	name := func(text, kind, field string) {
		if strings.Contains(text, "/") {
			c.add(field, "connect namespaces by peering their routers", "%s %q: a job can use only those of its own namespace", kind, syntax.Clip(text))
		} else if !tenantnet.IsName(text) {
			c.add(field, "use lower-case letters, digits and hyphens", "invalid %s name %q", kind, syntax.Clip(text))
		}
	}
	if a.GetNetwork() != "" {
		name(a.GetNetwork(), "network", path+".network")
	}
	if len(a.GetSecurityGroups()) > maxSecurityGroups || len(a.GetAllowedAddresses()) > maxAllowedAddresses {
		c.add(path, "", "an attachment has at most %d security groups and %d allowed addresses", maxSecurityGroups, maxAllowedAddresses)
		return
	}
	for i, group := range a.GetSecurityGroups() {
		if name(group, "security group", path+".security_groups"); slices.Contains(a.GetSecurityGroups()[:i], group) {
			c.add(path+".security_groups", "", "security group %q is listed twice", syntax.Clip(group))
		}
	}
	for _, text := range a.GetAllowedAddresses() {
		if _, err := tenantnet.ParsePrefix(text); err != nil {
			c.add(path+".allowed_addresses", `use an address or a CIDR, such as "10.20.0.0/28"`, "%s", err)
		}
	}
	switch mac, _ := net.ParseMAC(a.GetMac()); {
	case a.GetMac() == "":
	case len(mac) != 6 || mac[0]&1 != 0 || mac.String() != a.GetMac() || a.GetMac() == "00:00:00:00:00:00":
		c.add(path+".mac", `use lower case and colons, as in "52:54:00:12:34:5a"`, "invalid unicast MAC address %q", syntax.Clip(a.GetMac()))
	case strings.HasPrefix(a.GetMac(), tenantnet.ReservedMACPrefix):
		c.add(path+".mac", "choose another prefix", "MAC addresses that start with %s are reserved", tenantnet.ReservedMACPrefix)
	}
}

// fixedAddresses checks that each instance has a fixed address of its own.
func (c *checker) fixedAddresses(job *berthv1.Job, g *berthv1.Group, a *berthv1.NetworkAttach, path string) {
	count := reachableCount(g)
	switch {
	case !a.IsFixed():
	case runsOnEveryNode(job.GetType()):
		c.add(path, "remove address, addresses and mac", "a %s job cannot have fixed addresses", job.GetType())
	case a.GetAddress() != "" && len(a.GetAddresses()) > 0:
		c.add(path+".address", "list all of them in addresses", "address and addresses cannot both be set")
	case count > 1 && a.GetAddress() != "":
		c.add(path+".address", "list one per instance in addresses", "%d instances cannot share one address", count)
	case count > 1 && a.GetMac() != "":
		c.add(path+".mac", "remove mac", "%d instances cannot share one MAC address", count)
	case len(a.GetAddresses()) > maxFixedAddresses:
		c.add(path+".addresses", "", "there are %d addresses; the limit is %d", len(a.GetAddresses()), maxFixedAddresses)
	case strings.Trim(cmp.Or(g.GetUpdate(), job.GetUpdate()).GetCanary(), "0%") != "":
		c.add(path, `set update { canary = "0" } in the group`, "a canary cannot run next to an instance with a fixed address")
	case a.GetAddress() != "":
		c.addressList(job, g, a, []string{a.GetAddress()}, path+".address")
	default:
		c.addressList(job, g, a, a.GetAddresses(), path+".addresses")
	}
}

func (c *checker) addressList(job *berthv1.Job, g *berthv1.Group, a *berthv1.NetworkAttach, list []string, path string) {
	seen, families := map[netip.Addr]bool{}, map[bool]uint32{}
	for _, earlier := range job.GetGroups()[:slices.Index(job.GetGroups(), g)] {
		for _, address := range earlier.Attachment(a.GetNetwork()).FixedAddresses() {
			seen[address] = true
		}
	}
	for _, text := range list {
		address, err := tenantnet.ParseAddress(text)
		if err != nil {
			c.add(path, `use an address without a prefix length, such as "10.20.0.15"`, "%s", err)
			return
		}
		if seen[address] {
			c.add(path, "", "the job uses address %s twice on network %q", address, syntax.Clip(a.GetNetwork()))
			return
		}
		seen[address] = true
		families[address.Is4()]++
	}
	count := reachableCount(g)
	for _, n := range []uint32{families[true], families[false]} {
		if n > 0 && n < count {
			c.add(path, "list one address per instance, for each family that is used", "%d instances have only %d addresses", count, n)
		}
	}
}

// tenantGuest checks the NICs of a VM whose group has attach blocks.
func (c *checker) tenantGuest(g *berthv1.Group, t *berthv1.Task, networkPath, configPath string) {
	config, _ := configOf(t).(*berthv1.QemuConfig)
	switch n := g.GetNetwork(); {
	case len(g.GetTasks()) > 1:
		c.add(networkPath, "move the other tasks to another group", "VM %q cannot share its attachments with other tasks", t.GetName())
	case len(n.GetExtraHosts()) > 0 || n.GetDns() != nil || n.GetHostname() != "":
		c.add(networkPath, "set dns_servers in the network, or use cloud_init", "hostname, dns and extra_hosts do not apply to a VM on a tenant network")
	case len(config.GetNics()) > 0:
		for _, a := range n.GetAttachments() {
			if !slices.ContainsFunc(config.GetNics(), func(nic *berthv1.QemuNic) bool { return nic.GetNetwork() == a.GetNetwork() }) {
				c.add(configPath+".nics", "add a nic with that network, or remove all nic blocks", "no nic connects to network %q", syntax.Clip(a.GetNetwork()))
			}
		}
	}
}

// tenantNICs checks that the NICs of a VM refer to attach blocks.
func (c *checker) tenantNICs(g *berthv1.Group, t *berthv1.Task, configPath string) {
	config, ok := configOf(t).(*berthv1.QemuConfig)
	if !ok {
		return
	}
	seen := map[string]bool{}
	for i, key := range elementKeysOf(config, "nics") {
		nic, at := config.GetNics()[i], configPath+".nics["+key+"]"
		switch network := nic.GetNetwork(); {
		case network == "":
			// A user-mode NIC reaches everything that the node reaches, whatever the security groups allow.
			if g.NetworkMode() == berthv1.NetworkTenant && cmp.Or(nic.GetMode(), "user") == "user" {
				c.add(at, "set network in the nic", `a VM on a tenant network cannot have a nic in mode "user"`)
			}
		case g.Attachment(network) == nil:
			c.add(at+".network", "add an attach block to the group's network", "the group is not attached to network %q", syntax.Clip(network))
		case seen[network]:
			c.add(at+".network", "", "two nics connect to network %q", syntax.Clip(network))
		case cmp.Or(nic.GetMode(), "user") != "user" || nic.GetMac() != "":
			c.add(at, "remove mode, and set mac in the attach block", "a nic with a network has no mode or mac of its own")
		}
		seen[nic.GetNetwork()] = true
	}
}
