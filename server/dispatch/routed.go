package dispatch

import (
	"slices"
	"sync/atomic"

	"google.golang.org/grpc"

	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/state"
)

// routedServices tracks the services whose ports agents must see open before they report them ready.
type routedServices struct {
	// list is nil until the cluster has had a frontend.
	list atomic.Pointer[berthv1.RoutedServices]
	// bySpec caches the hashes of each load balancer, because decoding is slow. Only the feed uses it.
	bySpec map[*berthv1.Resource][]uint64
}

// updateRouted wakes all sessions if the list has changed.
func (d *Dispatcher) updateRouted(view *state.View) {
	var all []uint64
	bySpec := map[*berthv1.Resource][]uint64{}
	for r := range view.Resources(resource.LoadBalancer.Name, "") {
		hashes, ok := d.routed.bySpec[r]
		if !ok {
			for _, service := range resource.RoutedServices(resource.TCPPart(resource.LoadBalancer.Spec(r))) {
				hashes = append(hashes, berthv1.ServiceHash(r.GetNamespace(), service))
			}
		}
		bySpec[r], all = hashes, append(all, hashes...)
	}
	slices.Sort(all)
	d.routed.bySpec, all = bySpec, slices.Compact(all)
	if before := d.routed.list.Load(); before == nil && d.balancing.Load() || !slices.Equal(all, before.GetHashes()) {
		d.routed.list.Store(&berthv1.RoutedServices{Hashes: all})
		for _, s := range d.allSessions() {
			s.signal()
		}
	}
}

// sendRouted sends the list unless the agent has it.
func (s *session) sendRouted(stream grpc.ServerStream) error {
	list := s.server.routed.list.Load()
	if list == s.sentRouted {
		return nil
	}
	s.sentRouted = list
	return stream.SendMsg(&berthv1.ServerMessage{Body: &berthv1.ServerMessage_Routed{Routed: list}})
}
