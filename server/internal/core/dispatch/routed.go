package dispatch

import (
	"slices"
	"sync/atomic"

	"google.golang.org/grpc"

	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// routedServices tracks the services whose ports agents must see open before they report them ready.
type routedServices struct {
	// list is nil until the cluster has had a frontend.
	list atomic.Pointer[berthv1.RoutedServices]
	// bySpec caches the hashes of each load balancer, because decoding is slow. Only the feed uses it.
	bySpec map[*berthv1.Resource][]uint64
}

// updateRouted wakes the sessions that a change of the list affects. The others send it before their next assignments.
func (d *Dispatcher) updateRouted(view *state.View) {
	var all []uint64
	bySpec := map[*berthv1.Resource][]uint64{}
	for r := range view.Resources(traffickind.LoadBalancer.Name, "") {
		hashes, ok := d.routed.bySpec[r]
		if !ok {
			for _, service := range traffickind.RoutedServices(traffickind.TCPPart(traffickind.LoadBalancer.Spec(r))) {
				hashes = append(hashes, berthv1.ServiceHash(r.GetNamespace(), service))
			}
		}
		bySpec[r], all = hashes, append(all, hashes...)
	}
	slices.Sort(all)
	earlier, before, after := d.routed.bySpec, d.routed.list.Load(), &berthv1.RoutedServices{Hashes: slices.Compact(all)}
	switch d.routed.bySpec = bySpec; {
	case before == nil && d.balancing.Load():
		d.routed.list.Store(after)
		for _, s := range d.allSessions() {
			s.signal()
		}
	case !slices.Equal(after.GetHashes(), before.GetHashes()):
		d.routed.list.Store(after)
		for _, namespace := range append(namespacesMissingFrom(before, bySpec), namespacesMissingFrom(after, earlier)...) {
			d.signalNamespace(view, namespace)
		}
	}
}

// namespacesMissingFrom returns the namespaces of the load balancers that have a service which is not in list.
func namespacesMissingFrom(list *berthv1.RoutedServices, bySpec map[*berthv1.Resource][]uint64) (namespaces []string) {
	for r, hashes := range bySpec {
		for _, hash := range hashes {
			if _, found := slices.BinarySearch(list.GetHashes(), hash); !found {
				namespaces = append(namespaces, r.GetNamespace())
			}
		}
	}
	slices.Sort(namespaces)
	return slices.Compact(namespaces)
}

// signalNamespace wakes the sessions of the nodes that run a namespace's jobs.
func (d *Dispatcher) signalNamespace(view *state.View, namespace string) {
	for job := range view.Jobs(namespace, "") {
		for a := range view.AllocRowsByJob(namespace, job.GetName()) {
			if s := d.session(a.NodeID()); s != nil && !a.Ended() {
				s.signal()
			}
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
