package traffickind

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxFlows limits the flows of a UDP listener. Each takes one of the replica's ephemeral ports.
const maxFlows = 20_000

// IsUDP reports whether a listener forwards datagrams. All other listeners use TCP.
func IsUDP(l *berthv1.Listener) bool { return l.GetProtocol() == "udp" }

// TCPPart returns a spec, which may be nil, without its UDP listeners.
func TCPPart(lb *berthv1.LoadBalancer) *berthv1.LoadBalancer { return withoutListeners(lb, IsUDP) }

// UDPPart returns a spec, which may be nil, with only its UDP listeners.
func UDPPart(lb *berthv1.LoadBalancer) *berthv1.LoadBalancer {
	return withoutListeners(lb, func(l *berthv1.Listener) bool { return !IsUDP(l) })
}

func withoutListeners(lb *berthv1.LoadBalancer, omit func(*berthv1.Listener) bool) *berthv1.LoadBalancer {
	if slices.ContainsFunc(lb.GetListeners(), omit) {
		lb = proto.CloneOf(lb)
		lb.Listeners = slices.DeleteFunc(lb.Listeners, omit)
	}
	return lb
}

// validateUDP refuses the fields that have no effect on a UDP listener.
func validateUDP(at string, l *berthv1.Listener) error {
	if !IsUDP(l) {
		return nil
	}
	if l.GetMaxConnections() > maxFlows {
		return resource.Invalid(at+"max_connections", "a udp listener has at most %d flows", maxFlows)
	}
	if err := onlyForUDP(at, l, &berthv1.Listener{}, "name", "port", "protocol", "routes", "max_connections", "idle_timeout", "allow_from"); err != nil {
		return err
	}
	for i, r := range l.GetRoutes() {
		at := fmt.Sprintf("%sroutes[%d].", at, i)
		if err := onlyForUDP(at, r, routeDefaults, "service", "backends", "balance", "hash", "arch_weights"); err != nil {
			return err
		}
		for k, b := range r.GetBackends() {
			if err := onlyForUDP(fmt.Sprintf("%sbackends[%d].", at, k), b, &berthv1.RouteBackend{}, "service", "tag", "addresses", "weight"); err != nil {
				return err
			}
		}
	}
	return nil
}

// onlyForUDP refuses a field that differs from its default and is not among the supported ones.
func onlyForUDP(at string, block, defaults proto.Message, supported ...protoreflect.Name) error {
	m, d := block.ProtoReflect(), defaults.ProtoReflect()
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		if isDefault := !m.Has(f) || d.Has(f) && m.Get(f).Equal(d.Get(f)); !isDefault && !slices.Contains(supported, f.Name()) {
			return resource.Invalid(at+string(f.Name()), "%s has no effect on a udp listener", f.Name()).WithRemedy("remove it")
		}
	}
	return nil
}
