package network

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"github.com/coreos/go-iptables/iptables"
)

// rule is an iptables rule. Its arguments contain no spaces.
type rule struct {
	table, chain, spec string
	// first inserts the rule before the operator's rules. By default it is appended after them.
	first bool
}

func (r rule) args() []string { return strings.Fields("-m comment --comment berth " + r.spec) }

func (r rule) add(ipt *iptables.IPTables) error {
	if r.first {
		return ipt.InsertUnique(r.table, r.chain, 1, r.args()...)
	}
	return ipt.AppendUnique(r.table, r.chain, r.args()...)
}

func firewallFor(address netip.Addr) (*iptables.IPTables, error) {
	family := iptables.ProtocolIPv4
	if address.Is6() {
		family = iptables.ProtocolIPv6
	}
	return iptables.New(iptables.IPFamily(family), iptables.Timeout(int(cniTimeout.Seconds())))
}

func (b *bridge) rules(subnet netip.Prefix, vms bool) []rule {
	const expected = "--ctstate RELATED,ESTABLISHED,DNAT"
	in, out := "-i "+b.Name, "-o "+b.Name
	rules := []rule{
		{table: "nat", chain: "POSTROUTING", spec: "-s " + subnet.String() + " ! " + out + " -j MASQUERADE"},
		{table: "filter", chain: "FORWARD", spec: in + " -j ACCEPT"},
		{table: "filter", chain: "FORWARD", spec: out + " -m conntrack " + expected + " -j ACCEPT"},
	}
	if subnet.Addr().Is6() {
		return rules
	}
	// portmap enables route_localnet on the bridge, which would expose the node's loopback services.
	rules = append(rules, rule{table: "filter", chain: "INPUT", first: true, spec: in + " -d 127.0.0.0/8 -m conntrack ! " + expected + " -j DROP"})
	if vms {
		for _, service := range []string{"udp --dport 67", "udp --dport 53", "tcp --dport 53"} {
			rules = append(rules, rule{table: "filter", chain: "INPUT", spec: in + " -p " + service + " -j ACCEPT"})
		}
	}
	return rules
}

func (b *bridge) addRules(vms bool) error {
	for _, subnet := range b.Subnets {
		ipt, err := firewallFor(subnet.Addr())
		if err != nil {
			return err
		}
		for _, r := range b.rules(subnet, vms) {
			if err := r.add(ipt); err != nil {
				return err
			}
		}
	}
	return nil
}

// deleteRules deletes the bridge's firewall rules. It skips rules that cannot be queried, because
// a host that lacks iptables or the rule's table cannot have the rule.
func (b *bridge) deleteRules() (errs error) {
	for _, subnet := range b.Subnets {
		ipt, err := firewallFor(subnet.Addr())
		if err != nil {
			continue
		}
		for _, r := range b.rules(subnet, true) {
			if exists, _ := ipt.Exists(r.table, r.chain, r.args()...); exists {
				errs = errors.Join(errs, ipt.Delete(r.table, r.chain, r.args()...))
			}
		}
	}
	return errs
}

// redirectDNS redirects traffic for to.Addr() from port 53 to to.Port(), in the current network
// namespace.
func redirectDNS(to netip.AddrPort) error {
	ipt, err := firewallFor(to.Addr())
	if err != nil {
		return err
	}
	for _, protocol := range []string{"udp", "tcp"} {
		spec := fmt.Sprintf("-d %s -p %s --dport 53 -j DNAT --to-destination %s", to.Addr(), protocol, to)
		if err := (rule{table: "nat", chain: "OUTPUT", spec: spec}).add(ipt); err != nil {
			return err
		}
	}
	return nil
}
