package sriov

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/berthd/berth/agent/internal/device/devicetest"
	"github.com/berthd/berth/internal/testkit/netnstest"
)

// Each probe replaces a veth interface, which stands in for the VF. It has a carrier if its peer is up.
func TestFailedProbeIsRepeated(t *testing.T) {
	if !netnstest.Enter(t) {
		return
	}
	const pf, vf = "0000:01:00.0", "0000:01:10.0"
	mac := derivedMAC("", vf)
	carrierTimeout = 100 * time.Millisecond
	netnstest.Shell(t, "ip link add pf0 type veth peer name switch")
	for _, tc := range []struct{ name, pf, cable, probes, want string }{
		{"healthy", "up", "up", "good", "carrier: true, warnings: 0"},
		{"recovers", "up", "up", "random dark good", "carrier: true, warnings: 0"},
		{"keeps a wrong address", "up", "up", "random random random", "instead of " + mac.String()},
		{"stays without a carrier", "up", "up", "dark dark dark", "carrier: false, warnings: 1"},
		{"disabled", "up", "up", "dark", "carrier: false, warnings: 0"},
		{"resetting", "up", "up", "good", "carrier: true, warnings: 0"},
		{"resetting before a retry", "up", "up", "random good", "carrier: true, warnings: 0"},
		{"changed by a reset", "up", "up", "random", "setting the MAC address on pf0"}, // veth refuses to restore it
		{"PF without a carrier", "up", "down", "random dark", "carrier: false, warnings: 0"},
		{"PF down", "down", "up", "random", "carrier: true, warnings: 0"},
	} {
		h, probes := devicetest.NewHost(t), strings.Fields(tc.probes)
		pfDir, vfDir := h.Add(pf, "0200", "8086", "igb", "1"), h.Add(vf, "0200", "8086", "igbvf", "2")
		h.Symlink(pfDir+"/virtfn0", "../"+vf)
		h.Symlink(vfDir+"/physfn", "../"+pf)
		reads := 0
		listVFs = func(netlink.Link) []netlink.VfInfo {
			// Two reads save and apply the settings. The third precedes the first probe.
			switch reads++; {
			case tc.name == "resetting" && reads == 3, tc.name == "resetting before a retry" && reads == 4, tc.name == "changed by a reset" && reads == 4:
				return nil
			case tc.name == "changed by a reset" && reads == 5:
				return []netlink.VfInfo{{Mac: derivedMAC("other", vf), Spoofchk: true}}
			}
			return []netlink.VfInfo{{Mac: mac, Spoofchk: true, LinkState: map[string]uint32{"disabled": netlink.VF_LINK_STATE_DISABLE}[tc.name]}}
		}
		list := func(dir, name string) {
			link, err := netlink.LinkByName(name)
			if err != nil {
				t.Fatal(err)
			}
			h.File(dir+"/net/"+name+"/ifindex", fmt.Sprint(link.Attrs().Index))
		}
		netnstest.Shell(t, "ip link set pf0 "+tc.pf+" && ip link set switch "+tc.cable)
		list(pfDir, "pf0")
		h.File(vfDir+"/net/eth1/mtu", "1500")
		h.Intercept = func(file, _ string) error {
			if file != "drivers_probe" {
				return nil
			}
			if len(probes) == 0 {
				return os.ErrExist
			}
			address := map[string]string{"good": "address " + mac.String(), "dark": "address " + mac.String()}[probes[0]]
			state := map[string]string{"good": "up", "random": "up"}[probes[0]]
			netnstest.Shell(t, "ip link delete port 2>/dev/null || true; ip link add port "+state+" type veth peer name eth1 "+address)
			list(vfDir, "eth1")
			probes = probes[1:]
			return nil
		}
		task, warnings := h.Task("a", "exec", "vf", vf), 0
		task.Event = func(string, string) { warnings++ }
		granted, err := h.Manager(New(h.Bus, nil)).Setup(t.Context(), task)
		got := fmt.Sprint(err)
		if err == nil {
			link := netnstest.Shell(t, "ip link show "+granted.Env["BERTH_VF0_INTERFACE"])
			got = fmt.Sprintf("carrier: %t, warnings: %d", strings.Contains(link, "LOWER_UP"), warnings)
		}
		if !strings.Contains(got, tc.want) || len(probes) > 0 {
			t.Errorf("%s: got %q with probes %q left, want %q", tc.name, got, probes, tc.want)
		}
	}
}
