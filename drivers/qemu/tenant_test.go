package qemu

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cloudinit"
	"github.com/berthd/berth/internal/testkit/netnstest"
)

var threeNetworks = []drivers.Tap{
	{MAC: "0a:00:00:00:00:01", MTU: 1442, Addresses: []string{"10.1.0.5/24"}, Routers: []string{"10.1.0.1"}, DNSServers: []string{"10.1.0.2"}},
	{MAC: "0a:00:00:00:00:02", MTU: 1442, Addresses: []string{"10.2.0.5/24", "fd02::5/64"}, Routers: []string{"10.2.0.1", "fd02::1"}},
	{MAC: "0a:00:00:00:00:03", MTU: 1442, Addresses: []string{"fd03::5/64"}, Routers: []string{"fd03::1"}},
}

func TestTenantNetworkConfig(t *testing.T) {
	for _, source := range []string{cloudinit.NoCloud, cloudinit.ConfigDrive} {
		text := tenantNetworkConfig(threeNetworks, "shop", source)
		if _, err := cloudinit.Build(cloudinit.Input{Datasource: source, NetworkConfig: text, VendorData: configureOnEveryBoot}); err != nil {
			t.Errorf("%s: %v", source, err)
		}
		for part, want := range map[string]bool{
			`{"to":"0.0.0.0/0","via":"10.1.0.1"}`: true, `{"to":"0.0.0.0/0","via":"10.2.0.1"}`: false, `{"to":"::/0","via":"fd02::1"}`: true,
			`"table":101`: source == cloudinit.NoCloud,
		} {
			if strings.Contains(text, part) != want {
				t.Errorf("%s: contains %s = %v:\n%s", source, part, !want, text)
			}
		}
	}
}

func TestCloudInitRendersTenantNetworks(t *testing.T) {
	program, err := exec.LookPath("cloud-init")
	if err != nil {
		t.Skip("needs cloud-init (make cloud-init)")
	}
	// cloud-init fails if two of the host's interfaces have one MAC address, as the taps of other tests do.
	if !netnstest.Enter(t) {
		return
	}
	netnstest.Shell(t, "mount -t sysfs sysfs /sys")
	config := filepath.Join(t.TempDir(), "network-config")
	if err := os.WriteFile(config, []byte(tenantNetworkConfig(threeNetworks, "shop", cloudinit.NoCloud)), 0o600); err != nil {
		t.Fatal(err)
	}
	for renderer, distro := range map[string]string{"sysconfig": "rocky", "network-manager": "fedora", "netplan": "ubuntu", "networkd": "debian", "eni": "debian"} {
		dir := t.TempDir()
		cmd := exec.CommandContext(t.Context(), program, "devel", "net-convert", "--kind=yaml", "--network-data", config,
			"--distro", distro, "--output-kind", renderer, "--directory", dir)
		cmd.Env = append(os.Environ(), "PYTHONPATH="+filepath.Join(program, "../../lib/python3/dist-packages"))
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", renderer, err, out)
			continue
		}
		for _, address := range []string{"10.1.0.5", "10.1.0.1", "10.2.0.5", "fd02::5", "fd03::5"} {
			if exec.CommandContext(t.Context(), "grep", "-rqF", address, dir).Run() != nil {
				t.Errorf("%s: no file has %s", renderer, address)
			}
		}
	}
}

// ipCommands returns a script that applies a network config as netplan would.
func ipCommands(t *testing.T, text string) string {
	var config struct {
		Ethernets map[string]struct {
			Addresses []string
			Routes    []struct {
				To, Via       string
				Table, Metric int
			}
			Rules []struct {
				From, To        string
				Table, Priority int
			} `json:"routing-policy"`
		}
	}
	if err := json.Unmarshal([]byte(text), &config); err != nil {
		t.Fatal(err)
	}
	ip := map[bool]string{false: "ip -4", true: "ip -6"}
	var script strings.Builder
	for name, nic := range config.Ethernets {
		fmt.Fprintf(&script, "ip link add %[1]s up type veth peer name %[1]s-peer; ip link set %[1]s-peer up\n", name)
		for _, address := range nic.Addresses {
			fmt.Fprintln(&script, "ip address add", address, "dev", name, "nodad")
		}
		for _, r := range nic.Routes {
			fmt.Fprintln(&script, "ip route add", r.To, "via", r.Via, "dev", name, "table", cmp.Or(r.Table, mainRouteTable), "metric", r.Metric)
		}
		for _, r := range nic.Rules {
			fmt.Fprintln(&script, ip[strings.Contains(r.From, ":")], "rule add from", r.From, "to", cmp.Or(r.To, "all"), "table", r.Table, "priority", r.Priority)
		}
	}
	return script.String()
}

func TestRepliesLeaveByTheirNIC(t *testing.T) {
	if !netnstest.Enter(t) {
		return
	}
	netnstest.Shell(t, "ip route flush default; ip -6 route flush default")
	netnstest.Shell(t, ipCommands(t, tenantNetworkConfig(threeNetworks, "shop", cloudinit.NoCloud)))
	for packet, want := range map[string]string{
		"203.0.113.9":                "net0 10.1.0.1",
		"203.0.113.9 from 10.1.0.5":  "net0 10.1.0.1",
		"203.0.113.9 from 10.2.0.5":  "net1 10.2.0.1",
		"10.1.0.9 from 10.2.0.5":     "net1 10.2.0.1",
		"10.2.0.9 from 10.2.0.5":     "net1 ",
		"2001:db8:9::9":              "net1 fd02::1",
		"2001:db8:9::9 from fd03::5": "net2 fd03::1",
		"fd02::9 from fd03::5":       "net2 fd03::1",
		"fd03::9 from fd03::5":       "net2 ",
	} {
		var routes []struct{ Dev, Gateway string }
		out := netnstest.Shell(t, "ip -json route get "+packet)
		if json.Unmarshal([]byte(out), &routes) != nil || len(routes) != 1 || routes[0].Dev+" "+routes[0].Gateway != want {
			t.Errorf("to %s: got %s, want %q", packet, out, want)
		}
	}
}
