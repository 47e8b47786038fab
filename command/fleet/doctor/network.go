package doctor

import (
	"fmt"
	"net"
	"os"
	"path"
	"runtime"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/command/config"
	"github.com/berthd/berth/internal/engine/ovn"
	"github.com/berthd/berth/internal/engine/strongswan"
	"github.com/berthd/berth/internal/lib/distro"
	"github.com/berthd/berth/problem"
)

const modulesFix = "reboot if the kernel has been upgraded; otherwise use a kernel with this module"

func (h *host) checkBridge(dirs []string) Result {
	const check, affected = "network", "bridge mode is unavailable: "
	if len(dirs) == 0 {
		dirs = distro.CNIDirs
	}
	for _, plugin := range []string{"bridge", "host-local"} {
		if !slices.ContainsFunc(dirs, func(dir string) bool { return h.missing(path.Join(dir, plugin)) == "" }) {
			return Result{check, Warn, affected + "CNI plugin " + plugin + " not found", h.Remedy(distro.CNIPlugins, distro.IPTables) + ", or set agent.network.cni_path"}
		}
	}
	if h.missing("iptables") != "" {
		return Result{check, Warn, affected + "iptables not found", h.Remedy(distro.IPTables)}
	}
	if h.uid != 0 {
		return pass(check, "CNI plugins and iptables are installed; testing them needs root")
	}
	probe := netlink.LinkAttrs{Name: "probe"}
	for _, link := range []netlink.Link{&netlink.Bridge{LinkAttrs: probe}, &netlink.Veth{LinkAttrs: probe, PeerName: "peer"}} {
		if err := h.link(link); err != nil {
			return Result{check, Warn, affected + err.Error(), modulesFix}
		}
	}
	switch err := h.firewall(); {
	case problem.Is(err, problem.Unsupported):
		return Result{check, Warn, affected + problem.From(err).Reason, problem.From(err).Remedy}
	case err != nil:
		return Result{check, Warn, err.Error(), "run berth doctor again"}
	}
	return pass(check, "CNI plugins are installed; a bridge and firewall rules work")
}

// probeLink creates a device in a scratch network namespace.
func probeLink(link netlink.Link) error {
	runtime.LockOSThread()
	home, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return err
	}
	defer home.Close()
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("cannot create a network namespace: %w", err)
	}
	added := netlink.LinkAdd(link)
	if err := unix.Setns(int(home.Fd()), unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("cannot leave the scratch network namespace: %w", err)
	}
	runtime.UnlockOSThread()
	if added != nil {
		return fmt.Errorf("cannot create a %s device: %w", link.Type(), added)
	}
	return nil
}

// probeKernelDatapath loads the modules that the kernel datapath needs.
func probeKernelDatapath() error {
	if _, err := netlink.GenlFamilyGet("ovs_datapath"); err != nil {
		return fmt.Errorf("cannot load the module openvswitch: %w", err)
	}
	return probeLink(&netlink.Geneve{LinkAttrs: netlink.LinkAttrs{Name: "probe"}, ID: 1, Remote: net.IPv4(192, 0, 2, 1)})
}

// checkSites checks the daemons of BGP, VPNs and NAT64, on a node that can run tenant networks.
func checkSites(cfg *config.Config) []Result {
	const check = "sites"
	if !cfg.Agent.Enabled || ovn.Host.Check() != nil {
		return nil
	}
	var results []Result
	if ovn.Path("gobgpd") == "" || ovn.Path("gobgp") == "" {
		results = append(results, Result{check, Warn, "BGP cannot run on this node: GoBGP is not installed", distro.Remedy(distro.GoBGP)})
	}
	if _, err := strongswan.Find(ovn.Path(strongswan.Daemon), false); err != nil {
		results = append(results, Result{check, Warn, "VPNs cannot run on this node: " + problem.From(err).Reason, problem.From(err).Remedy})
	}
	if ovn.Path("tayga") == "" {
		results = append(results, Result{check, Warn, "NAT64 cannot run on this node: tayga is not installed", distro.Remedy(distro.Tayga)})
	}
	if results == nil {
		return []Result{pass(check, "GoBGP, strongSwan with its plugins, and tayga are installed")}
	}
	return results
}
