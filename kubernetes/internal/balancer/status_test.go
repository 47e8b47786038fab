package balancer

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestListening(t *testing.T) {
	for status, want := range map[*berthv1.ResourceStatus]bool{
		{ObservedGeneration: 2, Ready: true}:                                        true,
		{ObservedGeneration: 1, Ready: true}:                                        false,
		{ObservedGeneration: 2, Reason: "0 of 2 replicas are ready"}:                false,
		{ObservedGeneration: 2, Reason: "every address of a route fails its check"}: true,
	} {
		if got := Listening(&berthv1.Resource{Generation: 2, Status: status}); got != want {
			t.Errorf("%v: got %t", status, got)
		}
	}
}

func TestLostAddress(t *testing.T) {
	at := func(address string) *berthv1.Resource {
		return &berthv1.Resource{Status: &berthv1.ResourceStatus{Details: resource.Encode(&berthv1.LoadBalancerStatus{Addresses: []string{address}})}}
	}
	s := &corev1.Service{Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer}}
	if LostAddress(s, nil) {
		t.Error("a pending service has lost an address")
	}
	s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "203.0.113.10"}}
	for r, want := range map[*berthv1.Resource]bool{nil: true, at("203.0.113.11"): true, at("203.0.113.10"): false} {
		if got := LostAddress(s, r); got != want {
			t.Errorf("%v: got %t", r, got)
		}
	}
	if s.Spec.LoadBalancerClass = new("other"); LostAddress(s, nil) {
		t.Error("another controller's service has lost an address")
	}
}
