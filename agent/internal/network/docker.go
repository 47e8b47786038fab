package network

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/vishvananda/netlink"
)

// Docker sets the policy of FORWARD to DROP. With br_netfilter, that chain also sees the frames that
// cross a Linux bridge, which cuts off the VMs on a bridge of the operator.

const (
	// hostBridgesOwner tags the rules. It is longer than the name of any bridge.
	hostBridgesOwner = "host-bridges-of-vms"
	// hostBridgesMarker exists while the rules may.
	hostBridgesMarker = "/run/berth/host-bridges"
	// tapPrefix starts the names of the taps that the QEMU driver attaches to Linux bridges.
	tapPrefix = "bt"
)

// hostBridgesOfVMs returns the Linux bridges other than own that have the tap of a VM.
func hostBridgesOfVMs(own string) (names []string, err error) {
	links, err := netlink.LinkList()
	for _, b := range links {
		if b.Type() == "bridge" && b.Attrs().Name != own && slices.ContainsFunc(links, func(l netlink.Link) bool {
			tap := l.Attrs()
			return l.Type() == "tuntap" && tap.MasterIndex == b.Attrs().Index && strings.HasPrefix(tap.Name, tapPrefix) && tap.Alias != ""
		}) {
			names = append(names, b.Attrs().Name)
		}
	}
	return names, err
}

// RepairHostBridges lets frames cross the operator's bridges that have VMs, on a host with Docker's rules. Call it
// every few seconds. Unless the node has VMs, it only removes earlier rules, because listing the links is expensive.
func (h *Hook) RepairHostBridges(hasVMs bool) error {
	bridges := sync.OnceValues(func() ([]string, error) { return hostBridgesOfVMs(h.bridge.Name) })
	for _, f := range []firewall{firewall4, firewall6} {
		if err := f.syncHostBridges(hasVMs, bridges); err != nil {
			return err
		}
	}
	return nil
}

func (f firewall) syncHostBridges(hasVMs bool, bridges func() ([]string, error)) error {
	marker := hostBridgesMarker + "." + string(f)
	_, err := os.Stat(marker)
	marked := !os.IsNotExist(err)
	if !hasVMs && !marked {
		return nil
	}
	var want []rule
	if filtered, _ := os.ReadFile("/proc/sys/net/bridge/bridge-nf-call-" + string(f)); strings.TrimSpace(string(filtered)) == "1" {
		names, err := bridges()
		if err != nil {
			return err
		}
		if len(names) > 0 && f.hasDockerRules() {
			for _, name := range names {
				want = append(want, rule{Table: "filter", Chain: "FORWARD", Spec: "-i " + name + " -o " + name + " -j ACCEPT"})
			}
		}
	}
	if len(want) > 0 {
		if err := os.MkdirAll(filepath.Dir(marker), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(marker, nil, 0o600); err != nil {
			return err
		}
	} else if !marked {
		return nil
	}
	if _, err := f.sync(hostBridgesOwner, want); err != nil || len(want) > 0 {
		return err
	}
	return os.RemoveAll(marker)
}

func (f firewall) hasDockerRules() bool {
	s, _ := f.read() // a host without iptables has none
	return s.chains[chain{"filter", "DOCKER-USER"}]
}
