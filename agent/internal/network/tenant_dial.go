package network

import (
	"cmp"
	"context"
	"net"
	"net/netip"

	"github.com/berthd/berth/problem"
)

// DialGuest connects to a port of a VM on tenant networks, at the first granted address that accepts the connection.
// It connects from the network's DNS port, which security groups always admit and which only that network has.
func (h *Hook) DialGuest(ctx context.Context, allocID string, port uint16) (net.Conn, error) {
	var first error
	if e := h.tenant.resolvers.get(allocID); e != nil {
		for _, p := range e.Ports {
			for _, address := range p.Addresses {
				conn, err := p.DNSNamespace.Dial(ctx, "tcp", netip.AddrPortFrom(address.Addr(), port).String())
				if err == nil {
					return conn, nil
				}
				first = cmp.Or(first, err)
			}
		}
	}
	if first == nil {
		return nil, problem.New(problem.Unavailable, "", "the VM is not connected to its networks yet")
	}
	return nil, problem.New(problem.Unavailable, "port", "connecting to port %d of the VM: %w", port, first)
}
