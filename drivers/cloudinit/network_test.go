package cloudinit

import (
	"encoding/json"
	"testing"
)

func TestNoCloudNetworkIsUnchanged(t *testing.T) {
	for _, text := range []string{
		"version: 2\nethernets: {a: {dhcp4: yes, dhcp6: off}}\n",
		"network:\n  version: 2\n  ethernets:\n    a:\n      addresses:\n      - 10.0.0.5/24: {label: b}\n",
		"version: 1\nconfig: [{type: physical, name: eth0}]\n",
		"network: {config: disabled}\n",
	} {
		if got := seedFile(t, Input{Datasource: NoCloud, NetworkConfig: text}, "network-config"); string(got) != text {
			t.Errorf("network-config is %q, want %q", got, text)
		}
	}
}

func TestConfigDriveKeepsRoutesWithDHCP(t *testing.T) {
	n, err := openstackNetwork("network:\n  version: 2\n  ethernets:\n    a:\n      match: {macaddress: 52:54:00:12:34:56}\n" +
		"      dhcp4: yes\n      dhcp6: no\n      routes: [{to: 10.0.0.0/8, via: 10.0.2.2}]\n")
	if err != nil {
		t.Fatal(err)
	}
	const want = `[{"id":"a-0","link":"a","routes":[{"gateway":"10.0.2.2","netmask":"255.0.0.0","network":"10.0.0.0"}],"type":"ipv4_dhcp"}]`
	if got, err := json.Marshal(n["networks"]); err != nil || string(got) != want {
		t.Errorf("networks = %s, %v; want %s", got, err, want)
	}
}
