package cloudinit

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const twoEthernets = "version: 2\nethernets: {a: {match: {macaddress: '52:54:00:00:00:01'}}, b: {match: {macaddress: '52:54:00:00:00:02'}}}\n"

func TestCloudInitReadsBondsAndVLANs(t *testing.T) {
	data := seedFile(t, Input{Datasource: ConfigDrive, NetworkConfig: twoEthernets +
		"bonds: {up: {interfaces: [a, b], mtu: 9000, dhcp4: true, parameters: {mode: 802.3ad, mii-monitor-interval: 100}}}\n" +
		"vlans: {storage: {link: up, id: 20, addresses: [10.0.20.5/24]}}\n"}, "openstack/latest/network_data.json")
	got := interpret(t, map[string][]byte{"network_data.json": data})["network_data.json"].Config["config"]
	var want any
	if err := json.Unmarshal([]byte(`[
		{"type": "physical", "name": "a", "mac_address": "52:54:00:00:00:01", "subnets": []},
		{"type": "physical", "name": "b", "mac_address": "52:54:00:00:00:02", "subnets": []},
		{"type": "bond", "name": "bond0", "bond_interfaces": ["a", "b"], "mtu": 9000, "subnets": [{"type": "dhcp4"}],
		 "mac_address": "52:54:00:00:00:01", "params": {"bond_miimon": 100, "bond_mode": "802.3ad"}},
		{"type": "vlan", "name": "bond0.20", "vlan_link": "bond0", "vlan_id": 20, "mac_address": "52:54:00:00:00:01",
		 "subnets": [{"type": "static", "address": "10.0.20.5", "netmask": "255.255.255.0", "ipv4": true}]}]`), &want); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("cloud-init's network config (-want +got):\n%s", diff)
	}
}

func TestInvalidLinks(t *testing.T) {
	for text, want := range map[string]string{
		"bonds: {x: {interfaces: [c]}}":                         "c is not listed",
		"bonds: {x: {interfaces: [a], parameters: {speed: 1}}}": `parameter "speed"`,
		"bonds: {a: {interfaces: [a]}}":                         "same name",
		"vlans: {x: {link: c, id: 1}}":                          "VLAN x needs",
		"vlans: {x: {link: a, id: 4095}}":                       "VLAN x needs",
	} {
		if _, err := openstackNetwork(twoEthernets + text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", text, err, want)
		}
	}
}
