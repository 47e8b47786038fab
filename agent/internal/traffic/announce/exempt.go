package announce

import (
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"time"

	"github.com/coreos/go-iptables/iptables"

	"github.com/berthd/berth/internal/lib/controller"
)

// exemptInterval is how often an address's exemption is checked, since other programs change the firewall.
const exemptInterval = 10 * time.Second

// natChains are the chains in which port mappings match all addresses of the node.
var natChains = []string{"PREROUTING", "OUTPUT"}

func firewallOf(address netip.Addr) (*iptables.IPTables, error) {
	const lockSeconds = 2
	family := map[bool]iptables.Protocol{true: iptables.ProtocolIPv4, false: iptables.ProtocolIPv6}[address.Is4()]
	return iptables.New(iptables.IPFamily(family), iptables.Timeout(lockSeconds))
}

func exemption(address netip.Addr) []string {
	return []string{"-d", address.String(), "-m", "comment", "--comment", "berth-load-balancer", "-j", "ACCEPT"}
}

// exempt keeps port mappings, which may be another tenant's, from diverting an address's traffic.
// The caller holds hostMu.
func (a *Announcer) exempt(key controller.Key, address netip.Addr) {
	last := a.exempted[key]
	if time.Since(last) < exemptInterval {
		return
	}
	a.exempted[key] = time.Now()
	// A host that cannot have this rule cannot map ports either.
	if err := insertExemption(address); err != nil && last.IsZero() && !errors.Is(err, exec.ErrNotFound) {
		a.cfg.Log.Warn("cannot exempt a load balancer's address from port mappings", "address", address, "error", err)
	}
}

func insertExemption(address netip.Addr) error {
	t, err := firewallOf(address)
	if err != nil {
		return err
	}
	for _, chain := range natChains {
		if err := t.InsertUnique("nat", chain, 1, exemption(address)...); err != nil {
			return fmt.Errorf("chain %s: %w", chain, err)
		}
	}
	return nil
}

// deleteExemption ignores errors: a remaining rule matches only an address that the node no longer has.
func deleteExemption(address netip.Addr) {
	if t, err := firewallOf(address); err == nil {
		for _, chain := range natChains {
			_ = t.DeleteIfExists("nat", chain, exemption(address)...)
		}
	}
}
