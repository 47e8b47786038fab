// Package isolation confines the allocations on a node's bridge: it separates namespaces, checks
// source addresses and enforces the egress policy.
//
// It uses two nftables tables of its own. iptables sees neither ARP nor bridged frames, and has no sets.
// A drop in any table is final, so these rules hold whatever the host's firewall accepts.
package isolation

import (
	"errors"
	"net"
	"net/netip"

	"github.com/google/nftables"

	"github.com/berthd/berth/drivers/egress"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Bridge describes a bridge and its allocations.
type Bridge struct {
	Name string
	MAC  net.HardwareAddr
	// Subnets start with the IPv4 subnet. The first address of each is the node's.
	Subnets []netip.Prefix
	Members []Member
	Policy  Policy
}

// Member is an allocation on the bridge.
type Member struct {
	// Scope identifies the allocation's namespace. A member without one is not separated from the others.
	Scope     string
	Addresses []netip.Addr
	// Port is the name of its veth or, for a Guest, the nodenet.TapPrefix of its taps.
	Port string
	// Guest is set for a VM that is directly on the bridge, and gets DHCP and DNS from the node.
	Guest bool
	// MACs are the addresses that no other confined member may use.
	MACs []net.HardwareAddr
	// Confined subjects the member to the source checks and to the policy.
	Confined bool
	// Exempt is set for a member that was attached before the bridge separated namespaces, and is not Confined.
	// Such members still reach each other.
	Exempt bool
	// Private are its ports that are mapped only on the node's loopback address.
	Private []berthv1.PortRange
}

// Policy lists what confined members may reach.
type Policy struct {
	Rules egress.Rules
	// Published are disjoint ranges of the nodes' ports, each with one address and one protocol.
	Published []berthv1.PortRange
}

// Sync makes the kernel's tables match b. It returns the number of tables that it had to write.
// A bridge without members has no tables.
func Sync(b Bridge) (written int, err error) {
	c, err := dial()
	if err != nil {
		return 0, err
	}
	// Closing the socket waits until the kernel has freed the replaced rules.
	defer func() { go c.CloseLasting() }() //nolint:errcheck // nothing is buffered
	for _, t := range []*table{b.frames(), b.connections()} {
		changed, syncErr := t.sync(c)
		if err = errors.Join(err, syncErr); changed {
			written++
		}
	}
	return written, err
}

func (b Bridge) newTable(family nftables.TableFamily) *table {
	return &table{Table: &nftables.Table{Family: family, Name: "berth-" + b.Name}}
}
