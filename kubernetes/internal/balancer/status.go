package balancer

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Listening reports whether a load balancer has its address and lacks nothing but working backends. Pods may
// need the address to become ready.
func Listening(r *berthv1.Resource) bool {
	status := r.GetStatus()
	return status.GetObservedGeneration() == r.GetGeneration() && (status.GetReady() || strings.HasPrefix(status.GetReason(), "every address of a route fails"))
}

// LostAddress reports whether a service shows an address that its load balancer, which may be nil, does not have.
func LostAddress(s *corev1.Service, r *berthv1.Resource) bool {
	ingress := s.Status.LoadBalancer.Ingress
	if s.Spec.Type != corev1.ServiceTypeLoadBalancer || s.Spec.LoadBalancerClass != nil || len(ingress) == 0 {
		return false
	}
	return r == nil || !slices.Contains(traffickind.LoadBalancerStatus(r).GetAddresses(), ingress[0].IP)
}
