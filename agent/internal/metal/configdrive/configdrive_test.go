package configdrive

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/hcl/v2/hclsimple"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// networkData extracts network_data.json from a config drive.
func networkData(t *testing.T, in Input) (data any) {
	image, err := Build(in)
	start := bytes.Index(image, []byte("{\n  \"links\""))
	if err != nil || start < 0 {
		t.Fatalf("no network data: %v", err)
	}
	if err := json.NewDecoder(bytes.NewReader(image[start:])).Decode(&data); err != nil {
		t.Fatal(err)
	}
	return data
}

func TestNetwork(t *testing.T) {
	const a, b = "52:54:00:00:00:01", "52:54:00:00:00:02"
	bonded := &berthv1.MetalNetwork{
		Interfaces: []*berthv1.MetalInterface{{Name: "a", Mac: a}, {Name: "b", Mac: b}},
		Bonds: []*berthv1.MetalBond{{Name: "up", Interfaces: []string{"a", "b"}, Mtu: 9000,
			Ip: &berthv1.MetalAddressing{Addresses: []string{"2001:db8::5/64"}, Gateway: "2001:db8::1"}}},
		Vlans:       []*berthv1.MetalVlan{{Name: "v", Link: "up", Id: 20, Ip: &berthv1.MetalAddressing{Dhcp: true}}},
		Nameservers: []string{"10.0.0.53"},
	}
	for text, network := range map[string]*berthv1.MetalNetwork{
		`{"links": [{"id": "boot", "type": "phy", "ethernet_mac_address": "` + a + `"}],
		  "networks": [{"id": "boot-0", "link": "boot", "type": "ipv4_dhcp"}], "services": []}`: nil,
		`{"links": [{"id": "a", "type": "phy", "ethernet_mac_address": "` + a + `"}, {"id": "b", "type": "phy", "ethernet_mac_address": "` + b + `"},
		   {"id": "up", "type": "bond", "bond_links": ["a", "b"], "bond_mode": "802.3ad", "bond_miimon": 100, "mtu": 9000, "ethernet_mac_address": "` + a + `"},
		   {"id": "v", "type": "vlan", "vlan_link": "up", "vlan_id": 20, "vlan_mac_address": "` + a + `"}],
		  "networks": [{"id": "up-0", "link": "up", "type": "ipv6", "ip_address": "2001:db8::5", "netmask": "ffff:ffff:ffff:ffff::",
		    "routes": [{"network": "::", "netmask": "::", "gateway": "2001:db8::1"}]}, {"id": "v-0", "link": "v", "type": "ipv4_dhcp"}],
		  "services": [{"type": "dns", "address": "10.0.0.53"}]}`: bonded,
	} {
		var want any
		if err := json.Unmarshal([]byte(text), &want); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, networkData(t, Input{InstanceID: "i", BootMAC: a, Config: &berthv1.MetalConfig{Network: network}})); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	}
}

// The script runs below a temporary root, with stand-ins for berthd and systemctl.
func TestJoinKeepsTextAsText(t *testing.T) {
	const text = "a\"b'c\\ ${x} %{if} $(exit 1) `exit 1`\n\x08é世"
	script, err := joinScript(&berthv1.MetalJoin{Pool: text, Meta: map[string]string{text: text}}, "m1", text, []string{"s1:7461", text})
	if err != nil {
		t.Fatal(err)
	}
	root := t.TempDir()
	for name, content := range map[string]string{
		"usr/bin/berthd": "#!/bin/sh\n{ cat; printf '|%s' \"$@\"; } >" + root + "/joined", "usr/bin/systemctl": "#!/bin/sh\n[ $1 != cat ]", "etc/systemd/system/other": "",
	} {
		_ = os.MkdirAll(filepath.Dir(filepath.Join(root, name)), 0o755)
		_ = os.WriteFile(filepath.Join(root, name), []byte(content), 0o755)
	}
	script = strings.NewReplacer("/etc/", root+"/etc/", "/usr/bin", root+"/usr/bin", "/dev/disk", root+"/dev/disk",
		"systemctl ", root+"/usr/bin/systemctl ", "| berth ", "| "+root+"/usr/bin/berth ").Replace(script)
	if out, err := exec.Command("sh", "-c", script).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if got, _ := os.ReadFile(root + "/joined"); string(got) != text+"|cluster|join|-wait|10m|-addr|s1:7461,"+text+"|-" {
		t.Errorf("berth got %q", got)
	}
	if unit, _ := os.ReadFile(root + "/etc/systemd/system/berth-agent.service"); !bytes.Contains(unit, []byte("ExecStart=/usr/bin/berth agent")) {
		t.Errorf("the unit is %q", unit)
	}
	var config struct {
		Name  string `hcl:"name"`
		Agent struct {
			Servers []string          `hcl:"servers"`
			Pool    string            `hcl:"pool"`
			Meta    map[string]string `hcl:"meta"`
		} `hcl:"agent,block"`
	}
	err = hclsimple.DecodeFile(root+"/etc/berth.d/machine.hcl", nil, &config)
	if err != nil || config.Name != "m1" || config.Agent.Pool != text || config.Agent.Meta[text] != text || config.Agent.Servers[1] != text {
		t.Errorf("the agent's config is %+v: %v", config, err)
	}
}
