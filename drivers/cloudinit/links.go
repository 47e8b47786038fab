package cloudinit

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

type bond struct {
	Interfaces []string       `yaml:"interfaces"`
	MAC        string         `yaml:"macaddress"`
	Parameters map[string]any `yaml:"parameters"`
	Addressing addressing     `yaml:",inline"`
}

type vlan struct {
	ID         int        `yaml:"id"`
	Link       string     `yaml:"link"`
	Addressing addressing `yaml:",inline"`
}

// bondOptions maps netplan's bond parameters to the keys of network_data.json.
var bondOptions = map[string]string{
	"mode": "bond_mode", "mii-monitor-interval": "bond_miimon", "transmit-hash-policy": "bond_xmit_hash_policy",
	"lacp-rate": "bond_lacp_rate", "min-links": "bond_min_links", "up-delay": "bond_updelay", "down-delay": "bond_downdelay",
}

// link is an entry of "links" in network_data.json.
type link struct {
	name       string
	fields     map[string]any
	addressing addressing
}

// links returns Ethernet interfaces, then bonds, then VLANs. A bond takes the MAC address of its
// first member unless it sets one, and a VLAN takes that of its link.
func (n *network) links() ([]link, error) {
	var links []link
	macs := map[string]string{}
	add := func(name, mac string, a addressing, fields map[string]any) {
		macs[name] = mac
		links = append(links, link{name, fields, a})
	}
	for _, name := range slices.Sorted(maps.Keys(n.Ethernets)) {
		e := n.Ethernets[name]
		mac := strings.ToLower(e.Match.MAC)
		if mac == "" {
			return nil, fmt.Errorf("%s has no match: {macaddress: ...}", name)
		}
		add(name, mac, e.Addressing, map[string]any{"type": "phy", "ethernet_mac_address": mac})
	}
	for _, name := range slices.Sorted(maps.Keys(n.Bonds)) {
		b := n.Bonds[name]
		fields, err := b.fields(n.Ethernets)
		if err != nil {
			return nil, fmt.Errorf("bond %s: %w", name, err)
		}
		mac := strings.ToLower(b.MAC)
		if mac == "" {
			mac = macs[b.Interfaces[0]]
		}
		fields["ethernet_mac_address"] = mac
		add(name, mac, b.Addressing, fields)
	}
	parents := maps.Clone(macs)
	for _, name := range slices.Sorted(maps.Keys(n.VLANs)) {
		v := n.VLANs[name]
		mac := parents[v.Link]
		if mac == "" || v.ID < 1 || v.ID > 4094 {
			return nil, fmt.Errorf("VLAN %s needs an id from 1 to 4094, and a link that is listed under ethernets or bonds", name)
		}
		add(name, mac, v.Addressing, map[string]any{"type": "vlan", "vlan_link": v.Link, "vlan_id": v.ID, "vlan_mac_address": mac})
	}
	if len(macs) != len(links) {
		return nil, fmt.Errorf("two interfaces have the same name")
	}
	return links, nil
}

func (b bond) fields(ethernets map[string]ethernet) (map[string]any, error) {
	if len(b.Interfaces) == 0 {
		return nil, fmt.Errorf("interfaces is empty")
	}
	for _, member := range b.Interfaces {
		if _, ok := ethernets[member]; !ok {
			return nil, fmt.Errorf("%s is not listed under ethernets", member)
		}
	}
	fields := map[string]any{"type": "bond", "bond_links": b.Interfaces}
	for _, key := range slices.Sorted(maps.Keys(b.Parameters)) {
		if bondOptions[key] == "" {
			return nil, fmt.Errorf("parameter %q is not one of %s", key, strings.Join(slices.Sorted(maps.Keys(bondOptions)), ", "))
		}
		fields[bondOptions[key]] = b.Parameters[key]
	}
	return fields, nil
}
