package resource

import (
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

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
