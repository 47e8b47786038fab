package announce

import (
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
	"time"

	"github.com/coreos/go-iptables/iptables"

	"github.com/berthd/berth/internal/lib/controller"
)

// exemptInterval is how often an address's exemption is checked, since other programs change the firewall.
const exemptInterval = 10 * time.Second

func firewallOf(address netip.Addr) (*iptables.IPTables, error) {
	const lockSeconds = 2
	family := map[bool]iptables.Protocol{true: iptables.ProtocolIPv4, false: iptables.ProtocolIPv6}[address.Is4()]
	return iptables.New(iptables.IPFamily(family), iptables.Timeout(lockSeconds))
}

// rule is an iptables rule for the packets to one address.
type rule struct {
	table, chain string
	// last places the rule at the end of its chain instead of the start.
	last bool
	spec []string
}

// exemptions returns the rules that leave an address's traffic to the sockets that are bound to it.
func exemptions(address netip.Addr) []rule {
	spec := func(rest ...string) []string {
		return append([]string{"-d", address.String(), "-m", "comment", "--comment", "berth-load-balancer"}, rest...)
	}
	return []rule{
		// Port mappings, which may be another tenant's, match all addresses of the node.
		{"nat", "PREROUTING", false, spec("-j", "ACCEPT")},
		{"nat", "OUTPUT", false, spec("-j", "ACCEPT")},
		// So do the node's own listeners, such as sshd's. The match ignores those unless it has --nowildcard.
		// Accepting a packet in this table does not bypass the host's firewall.
		{"mangle", "INPUT", false, spec("-m", "socket", "-j", "ACCEPT")},
		{"mangle", "INPUT", true, spec("-m", "socket", "--nowildcard", "-j", "DROP")},
	}
}

// exempt keeps an address's traffic from port mappings and from the node's own services.
// The caller holds hostMu.
func (a *Announcer) exempt(key controller.Key, address netip.Addr) {
	last := a.exempted[key]
	if time.Since(last) < exemptInterval {
		return
	}
	a.exempted[key] = time.Now()
	// A host that cannot have these rules cannot map ports either.
	if err := insertExemption(address); err != nil && last.IsZero() && !errors.Is(err, exec.ErrNotFound) {
		a.cfg.Log.Warn("cannot exempt a load balancer's address from port mappings and the node's services", "address", address, "error", err)
	}
}

func insertExemption(address netip.Addr) error {
	t, err := firewallOf(address)
	if err != nil {
		return err
	}
	for _, r := range exemptions(address) {
		if r.last {
			err = t.AppendUnique(r.table, r.chain, r.spec...)
		} else {
			err = t.InsertUnique(r.table, r.chain, 1, r.spec...)
		}
		if err != nil {
			return fmt.Errorf("chain %s of table %s: %w", r.chain, r.table, err)
		}
	}
	return nil
}

// deleteExemption ignores errors: a remaining rule matches only an address that the node no longer has.
func deleteExemption(address netip.Addr) {
	if t, err := firewallOf(address); err == nil {
		for _, r := range slices.Backward(exemptions(address)) {
			_ = t.DeleteIfExists(r.table, r.chain, r.spec...)
		}
	}
}
