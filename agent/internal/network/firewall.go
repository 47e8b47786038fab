package network

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/jsonfile"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// bridgeUser is the record of an allocation on the bridge. The bridge's firewall rules follow from
// the records of all its users.
type bridgeUser struct {
	VM        bool         `json:"vm,omitempty"`
	Addresses []netip.Addr `json:"addresses,omitempty"`
	Mappings  []mapping    `json:"mappings,omitempty"`
	// Private are the allocation's own ports that the job maps only on a loopback address.
	Private []berthv1.PortRange `json:"private,omitempty"`
	identity
}

func (b *bridge) saveUser(id string, u bridgeUser) error {
	return jsonfile.Write(filepath.Join(b.usersDir(), id), u, 0o600, atomicfile.NoSync)
}

func (b *bridge) users() (users []bridgeUser, err error) {
	entries, err := os.ReadDir(b.usersDir())
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), ".") { // a temporary file
			continue
		}
		data, err := os.ReadFile(filepath.Join(b.usersDir(), entry.Name()))
		if err != nil {
			return nil, err
		}
		var u bridgeUser
		if json.Unmarshal(data, &u) != nil {
			u = bridgeUser{VM: true} // agents up to feature level 2 wrote empty files, also for VMs
		}
		users = append(users, u)
	}
	return users, nil
}

func (b *bridge) dnatChain() chain { return chain{"nat", "BERTH-DNAT-" + b.Name} }
func (b *bridge) dropChain() chain { return chain{"filter", "BERTH-DROP-" + b.Name} }

func firewallOf(address netip.Addr) firewall {
	if address.Is4() {
		return firewall4
	}
	return firewall6
}

// rules returns the rules for one of the bridge's subnets.
func (b *bridge) rules(subnet netip.Prefix, users []bridgeUser) []rule {
	const expected = "--ctstate RELATED,ESTABLISHED,DNAT"
	in, out, dnat, drop := "-i "+b.Name, "-o "+b.Name, b.dnatChain().name, b.dropChain().name
	toNode := "-m addrtype --dst-type LOCAL -j " + dnat
	rules := []rule{
		{Table: "nat", Chain: "POSTROUTING", Spec: "-s " + subnet.String() + " ! " + out + " -j MASQUERADE"},
		// Replies to a mapped connection between two allocations must pass through the node.
		{Table: "nat", Chain: "POSTROUTING", Spec: "-s " + subnet.String() + " " + out + " -m conntrack --ctstate DNAT -j MASQUERADE"},
		{Table: "filter", Chain: "FORWARD", Spec: in + " -j ACCEPT"},
		{Table: "filter", Chain: "OUTPUT", Spec: out + " -j ACCEPT"}, // checks, and replies to DHCP
		{Table: "filter", Chain: "FORWARD", Spec: out + " -m conntrack " + expected + " -j ACCEPT"},
		{Table: "filter", Chain: "FORWARD", First: true, Spec: "! " + in + " " + out + " -m conntrack ! " + expected + " -j " + drop},
		{Table: "filter", Chain: drop, Spec: "-j DROP"},
	}
	for _, u := range users {
		rules = append(rules, b.userRules(subnet, u)...)
	}
	if subnet.Addr().Is6() {
		return append(rules, rule{Table: "nat", Chain: "PREROUTING", Spec: toNode}, rule{Table: "nat", Chain: "OUTPUT", Spec: "! -d ::1 " + toNode})
	}
	rules = append(rules,
		// NAT precedes the kernel's rejection of loopback addresses that arrive from the network.
		rule{Table: "nat", Chain: "PREROUTING", Spec: "! -d 127.0.0.0/8 " + toNode},
		rule{Table: "nat", Chain: "OUTPUT", Spec: toNode},
		rule{Table: "nat", Chain: "POSTROUTING", Spec: "-s 127.0.0.0/8 " + out + " -j MASQUERADE"},
		// Mapping loopback ports needs route_localnet, which would expose the node's loopback services.
		rule{Table: "filter", Chain: "INPUT", First: true, Spec: in + " -d 127.0.0.0/8 -m conntrack ! " + expected + " -j DROP"})
	for _, protocol := range []string{"udp", "tcp"} { // a mapping of port 53 must not divert the resolvers
		rules = append(rules, rule{Table: "nat", Chain: dnat, First: true, Spec: "-d " + hostResolvers.String() + " -p " + protocol + " --dport 53 -j RETURN"})
	}
	if slices.ContainsFunc(users, isVM) {
		for _, service := range []string{"udp --dport 67", "udp --dport 53", "tcp --dport 53"} {
			rules = append(rules, rule{Table: "filter", Chain: "INPUT", Spec: in + " -p " + service + " -j ACCEPT"},
				rule{Table: "nat", Chain: dnat, First: true, Spec: in + " -d " + b.gateway().String() + " -p " + service + " -j RETURN"})
		}
	}
	return rules
}

// userRules returns the rules that publish an allocation's ports in one subnet.
func (b *bridge) userRules(subnet netip.Prefix, u bridgeUser) (rules []rule) {
	i := slices.IndexFunc(u.Addresses, subnet.Contains)
	if i < 0 {
		return nil
	}
	address := u.Addresses[i]
	for _, m := range u.Mappings {
		var matches []string
		if host, _ := netip.ParseAddr(m.Host.Address); !host.IsValid() || host.IsUnspecified() && host.Is4() == address.Is4() {
			matches = append(matches, "")
		} else if host.Is4() == address.Is4() {
			matches = append(matches, "-d "+host.String()+" ")
		}
		if m.Gateway && address.Is4() {
			matches = append(matches, "-i "+b.Name+" -d "+b.gateway().String()+" ")
		}
		for _, protocol := range m.Host.Protocols() {
			for _, match := range matches {
				for _, translation := range m.translations(address) {
					rules = append(rules, rule{Table: "nat", Chain: b.dnatChain().name, Spec: match + "-p " + protocol + " " + translation})
				}
			}
			if m.Direct {
				spec := fmt.Sprintf("-d %s -p %s --dport %d:%d -j RETURN", address, protocol, m.To, int(m.To)+m.Host.Len()-1)
				rules = append(rules, rule{Table: "filter", Chain: b.dropChain().name, First: true, Spec: spec})
			}
		}
	}
	return rules
}

// translations returns the port matches and DNAT targets of a mapping.
func (m mapping) translations(address netip.Addr) (specs []string) {
	if m.To == m.Host.First {
		return []string{fmt.Sprintf("--dport %d:%d -j DNAT --to-destination %s", m.Host.First, m.Host.Last, address)}
	}
	for i := range uint16(m.Host.Len()) {
		specs = append(specs, fmt.Sprintf("--dport %d -j DNAT --to-destination %s", m.Host.First+i, netip.AddrPortFrom(address, m.To+i)))
	}
	return specs
}

// syncRules brings the firewall and the forwarding settings in line with the bridge's users. It
// returns the number of changed rules. The caller holds the bridge's lock.
func (b *bridge) syncRules() (changed int, err error) {
	users, err := b.users()
	if err != nil {
		return 0, err
	}
	// The isolation comes first, so that no packet of a confined user is forwarded without it.
	changed, err = b.isolate(users)
	if err != nil && slices.ContainsFunc(users, func(u bridgeUser) bool { return u.Confined }) {
		return changed, err
	}
	forwarding, forwardingErr := b.syncForwarding(users)
	return changed + forwarding, errors.Join(err, forwardingErr)
}

// addRules is syncRules for the bridge's first user, which sends no packet yet. The isolation comes last,
// because iptables would wait an RCU grace period for the kernel to finish that transaction.
func (b *bridge) addRules() error {
	users, err := b.users()
	if err == nil {
		_, err = b.syncForwarding(users)
	}
	if err == nil {
		_, err = b.isolate(users)
	}
	return err
}

// syncForwarding is the part of syncRules for iptables and the sysctls.
func (b *bridge) syncForwarding(users []bridgeUser) (changed int, _ error) {
	for _, subnet := range b.Subnets {
		c, err := firewallOf(subnet.Addr()).sync(b.Name, b.rules(subnet, users))
		if err != nil {
			return changed, fmt.Errorf("updating the firewall rules of bridge %s: %w", b.Name, err)
		}
		all := slices.Concat(c.add, c.remove)
		if changed += len(all); slices.ContainsFunc(all, func(r rule) bool { return r.option("-p") == "udp" && r.option("-j") == "DNAT" }) {
			deleteStaleFlows(subnet, users)
		}
	}
	if slices.ContainsFunc(users, func(u bridgeUser) bool { return len(u.Mappings) > 0 }) {
		if err := enable("ipv4/conf/" + b.Name + "/route_localnet"); err != nil && !os.IsNotExist(err) {
			return changed, err
		}
	}
	return changed, enable("ipv4/ip_forward")
}

// enable turns on a network sysctl. Writing one that is already on may reset others.
func enable(name string) error {
	if value, err := os.ReadFile("/proc/sys/net/" + name); err != nil || strings.TrimSpace(string(value)) == "1" {
		return err
	}
	return os.WriteFile("/proc/sys/net/"+name, []byte("1"), 0)
}

// deleteRules deletes the bridge's rules and chains.
func (b *bridge) deleteRules() error {
	b.leaveZone()
	for _, subnet := range b.Subnets {
		c, err := firewallOf(subnet.Addr()).sync(b.Name, nil, b.dnatChain(), b.dropChain())
		if err != nil {
			return err
		}
		if slices.ContainsFunc(c.remove, func(r rule) bool { return r.option("-j") == "DNAT" }) {
			deleteStaleFlows(subnet, nil)
		}
	}
	_, err := b.isolate(nil)
	return err
}

// redirectDNS redirects traffic for to.Addr() from port 53 to to.Port(), in the current network
// namespace.
func redirectDNS(to netip.AddrPort) error {
	var rules []rule
	for _, protocol := range []string{"udp", "tcp"} {
		spec := fmt.Sprintf("-d %s -p %s --dport 53 -j DNAT --to-destination %s", to.Addr(), protocol, to)
		rules = append(rules, rule{Table: "nat", Chain: "OUTPUT", Spec: spec})
	}
	_, err := firewallOf(to.Addr()).sync("dns", rules)
	return err
}
