// Package published lists the ports that allocations publish on the nodes. They are the only ports of a
// node that tenants may reach, apart from the egress policy's exceptions.
package published

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/network/nodenet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// minPause is the minimum interval between scans.
	minPause = 200 * time.Millisecond
	// pauseFactor lengthens the pause in a large cluster, so that the scans use a small share of a core.
	pauseFactor = 20
)

// Scanner shares a scan of all allocations among its followers. The zero value is ready.
type Scanner struct {
	mu       sync.Mutex
	ports    []berthv1.PortRange
	revision uint64
	took     time.Duration
}

// get returns the ports at a revision or later, and the pause before the next call.
func (s *Scanner) get(store *state.Store, revision uint64) ([]berthv1.PortRange, time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.revision < revision {
		view, start := store.View(), time.Now()
		s.ports, s.revision = Ports(view), view.Revision()
		s.took = time.Since(start)
	}
	return s.ports, max(minPause, pauseFactor*s.took)
}

// Follow calls onChange with the ports, and again whenever they change, until ctx is cancelled.
func (s *Scanner) Follow(ctx context.Context, store *state.Store, onChange func([]berthv1.PortRange)) {
	var sent []berthv1.PortRange
	var pause time.Duration
	for first := true; ctx.Err() == nil; first = false {
		watch := store.Watch(state.Topic{Table: state.TableAllocs}, state.Topic{Table: state.TableNodes})
		revision := store.View().Revision()
		delay.Sleep(ctx, pause)
		var ports []berthv1.PortRange
		if ports, pause = s.get(store, revision); ctx.Err() == nil && (first || !slices.Equal(sent, ports)) {
			onChange(ports)
			sent = ports
		}
		select {
		case <-ctx.Done():
		case <-watch.C:
		}
		watch.Close()
	}
}

// Ports returns the granted ports of all nodes as disjoint ranges, each at the address that its services advertise.
func Ports(view *state.View) []berthv1.PortRange {
	var ranges []berthv1.PortRange
	for row := range view.AllocRowsAsStored() {
		if row.Terminal() {
			continue
		}
		grant := row.Assignment()
		if len(grant.GetAttachments()) > 0 { // its ports are on a tenant network
			continue
		}
		for _, p := range grant.GetPorts() {
			r := p.Range()
			r.Address = p.AddressOn(view.Node(row.NodeID()))
			if address, err := netip.ParseAddr(r.Address); err == nil && !address.IsLoopback() && r.Conflicts(p.Range()) {
				ranges = append(ranges, r)
			}
		}
	}
	return nodenet.MergePorts(ranges)
}
