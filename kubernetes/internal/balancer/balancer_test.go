package balancer

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func nodes(count int) (all []*corev1.Node) {
	for i := range count {
		all = append(all, &corev1.Node{Status: corev1.NodeStatus{Addresses: []corev1.NodeAddress{
			{Type: corev1.NodeHostName, Address: "worker"}, {Type: corev1.NodeInternalIP, Address: "fd00::1"}, {Type: corev1.NodeInternalIP, Address: fmt.Sprint("10.0.0.", i+1)},
		}}})
	}
	return all
}

func service(edit func(*corev1.ServiceSpec)) *corev1.Service {
	s := &corev1.Service{Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Protocol: "TCP", Port: 53, NodePort: 30001}, {Protocol: "UDP", Port: 53, NodePort: 30002}}}}
	edit(&s.Spec)
	return s
}

func TestSpec(t *testing.T) {
	lb, err := Spec("default", service(func(s *corev1.ServiceSpec) { s.LoadBalancerSourceRanges = []string{" 192.0.2.7/24 ", "192.0.2.0/24"} }), nodes(2))
	if err != nil {
		t.Fatal(err)
	}
	tcp, udp := lb.GetListeners()[0], lb.GetListeners()[1]
	if got := udp.GetRoutes()[0].GetBackends()[0].GetAddresses(); !slices.Equal(got, []string{"10.0.0.1:30002", "10.0.0.2:30002"}) || tcp.GetName() == udp.GetName() {
		t.Errorf("got %v", lb)
	}
	if !slices.Equal(tcp.GetAllowFrom(), []string{"192.0.2.0/24"}) || tcp.GetRoutes()[0].GetCheck().GetPort() != proxyHealthPort || udp.GetRoutes()[0].GetCheck() != nil {
		t.Errorf("got %v", lb)
	}
	local := service(func(s *corev1.ServiceSpec) {
		s.ExternalTrafficPolicy, s.HealthCheckNodePort, s.Ports = "Local", 30003, s.Ports[:1]
	})
	local.Annotations = map[string]string{corev1.AnnotationLoadBalancerSourceRangesKey: "10.0.0.0/8, 192.0.2.0/24"}
	if lb, err = Spec("default", local, nodes(1)); err != nil || lb.GetListeners()[0].GetRoutes()[0].GetCheck().GetPort() != 30003 || len(lb.GetListeners()[0].GetAllowFrom()) != 2 {
		t.Errorf("got %v, %v", lb, err)
	}
}

func TestSpecWithoutNodes(t *testing.T) {
	lb, err := Spec("default", service(func(*corev1.ServiceSpec) {}), nil)
	if err != nil || len(lb.GetListeners()) != 2 {
		t.Fatalf("got %v, %v", lb, err)
	}
	for _, l := range lb.GetListeners() {
		if r := l.GetRoutes()[0]; r.GetCheck() != nil || r.GetBackends()[0].GetService() != noNodes || len(r.GetBackends()[0].GetAddresses()) > 0 {
			t.Errorf("got %v", l)
		}
	}
}

func TestSpecRefuses(t *testing.T) {
	for want, c := range map[string]struct {
		nodes int
		edit  func(*corev1.ServiceSpec)
	}{
		"only TCP and UDP":  {1, func(s *corev1.ServiceSpec) { s.Ports[0].Protocol = "SCTP" }},
		"needs a node port": {1, func(s *corev1.ServiceSpec) { s.Ports[0].NodePort = 0 }},
		"no health checks":  {1, func(s *corev1.ServiceSpec) { s.ExternalTrafficPolicy = "Local" }},
		"at most 64 nodes":  {65, func(s *corev1.ServiceSpec) { s.ExternalTrafficPolicy = "Local" }},
	} {
		if _, err := Spec("default", service(c.edit), nodes(c.nodes)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestLargeClusterHasStableBackends(t *testing.T) {
	s, all := service(func(*corev1.ServiceSpec) {}), nodes(200)
	before, _ := backends(s, all[1:])
	slices.Reverse(all)
	after, _ := backends(s, all)
	changed := slices.DeleteFunc(slices.Clone(after), func(a netip.Addr) bool { return slices.Contains(before, a) })
	if len(after) != maxAddresses || len(changed) > 1 {
		t.Errorf("one more node has changed %d of %d backends", len(changed), len(after))
	}
}

func TestName(t *testing.T) {
	a, b, prefix := &corev1.Service{}, &corev1.Service{}, Prefix(strings.Repeat("k", 32), "0b9e3c1a-7f")
	a.Name, a.UID = strings.Repeat("s", 63), "1"
	b.Name, b.UID = a.Name, "2"
	// A longer name would have no DNS name.
	if name := Name(prefix, a); len(name) > 54 || name == Name(prefix, b) || !strings.HasPrefix(name, prefix) {
		t.Errorf("got %s and %s", name, Name(prefix, b))
	}
}
