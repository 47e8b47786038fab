package sriov

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/berthd/berth/agent/internal/device"
	"github.com/berthd/berth/agent/internal/device/devicetest"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// TestSRIOVGuest in e2e covers netlink against a real driver.
func TestVFCount(t *testing.T) {
	const pf, vf = "0000:01:00.0", "0000:01:10.0"
	for _, tc := range []struct {
		situation    string
		count        int
		writes, want string
	}{
		{"unchanged", 1, "", "vf " + vf + " 1 healthy"},
		{"idle", 4, "04", "vf " + vf},
		{"too many", 8, "", "the adapter supports 7 VFs"},
		{"claimed", 4, "", "in use by allocation a"},
		{"in another namespace", 4, "", "VF " + vf + " is in use"},
		{"rejected", 5, "051", "the driver rejected the count: out of MMIO space"},
	} {
		synctest.Test(t, func(t *testing.T) {
			h, writes := devicetest.NewHost(t), ""
			pfDir, vfDir := h.Add(pf, "0200", "8086", "igb", "1"), h.Add(vf, "0200", "8086", "igbvf", "2")
			h.File(pfDir+"/sriov_totalvfs", "7")
			h.File(pfDir+"/sriov_numvfs", "1")
			h.Symlink(pfDir+"/virtfn0", "../"+vf)
			h.Symlink(vfDir+"/physfn", "../"+pf)
			h.File(vfDir+"/net/eth1/mtu", "1500")
			h.Intercept = func(_, value string) error {
				if writes += value; value == "5" {
					return errors.New("out of MMIO space")
				}
				return nil
			}
			m := h.Manager(New(h.Bus, []PF{{Name: pf, VFs: tc.count}, {Name: "typo0"}}))
			switch tc.situation {
			case "claimed":
				m.Setup(t.Context(), h.Task("a", "qemu", "vf", vf)) // claims the VF, then finds no PF interface
			case "in another namespace":
				os.RemoveAll(h.Path(vf, "net"))
			}
			h.Run(m)
			synctest.Wait()
			got := h.Discover(m)
			synctest.Wait()
			if writes != tc.writes || !strings.Contains(got, tc.want) || !strings.Contains(got, `"typo0": no such`) {
				t.Errorf("%s: wrote %q and discovered:\n%s", tc.situation, writes, got)
			}
		})
	}
}

func TestOfferedVFs(t *testing.T) {
	const pf, vf = "0000:01:00.0", "0000:01:10.0"
	h := devicetest.NewHost(t)
	h.Add(pf, "0200", "8086", "igb", "1")
	h.Symlink("sys/class/net/ens1", "../../devices/"+pf+"/net/ens1")
	dir := h.Add(vf, "0200", "8086", "igbvf", "2")
	h.Symlink(dir+"/physfn", "../"+pf)
	h.File(dir+"/net/eth1", "")
	p := New(h.Bus, nil)
	for _, name := range []string{pf, "ens1"} {
		m := device.NewManager(device.Config{Providers: []device.Provider{p}, Selection: device.Selection{Exclude: []string{name}}})
		if got := h.Discover(m); got != "" {
			t.Errorf("with PF %s excluded: %s", name, got)
		}
	}

	m, task := h.Manager(p), h.Task("a", "exec", "vf", vf)
	m.Setup(t.Context(), task) // claims the VF, then fails to configure it
	os.Remove(h.Path(vf, "net/eth1"))
	if got := h.Discover(m); got != "vf "+vf+" 1 healthy" {
		t.Errorf("in a task's namespace: %s", got)
	}
	m.Teardown(t.Context(), &task.Alloc)
	if got := h.Discover(m); got != "vf "+vf+" 1 in use outside Berth" {
		t.Errorf("in another program's namespace: %s", got)
	}
}

func TestAddressOf(t *testing.T) {
	for first, want := range map[string]string{"10.0.0.254/16": "10.0.1.1/16", "fd00::e/64": "fd00::11/64", "10.0.0.252/24": "leaves no address"} {
		if got := fmt.Sprint(addressOf(netip.MustParsePrefix(first), 3, "")); !strings.Contains(got, want) {
			t.Errorf("VF 3 after %s: %s, want %s", first, got, want)
		}
	}
}

func TestJobsCannotLiftLimits(t *testing.T) {
	operator := settings{VLAN: 7, RateMbit: 100}
	if s, err := operator.with(PF{}, &berthv1.DeviceAsk{RateMbit: 50}); err != nil || s.VLAN != 7 || s.RateMbit != 50 {
		t.Errorf("a lower rate: %+v, %v", s, err)
	}
	if _, err := operator.with(PF{}, &berthv1.DeviceAsk{RateMbit: 101}); err == nil {
		t.Error("a higher rate was accepted")
	}
}
