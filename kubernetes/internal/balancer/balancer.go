// Package balancer translates a Kubernetes service into a Berth load balancer.
package balancer

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	corev1 "k8s.io/api/core/v1"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// maxAddresses is Berth's limit for one backend.
	maxAddresses = 64
	// proxyHealthPort is kube-proxy's.
	proxyHealthPort = 10256
	// tcpIdleTimeout replaces Berth's five minutes, after which pooled connections would break.
	tcpIdleTimeout = time.Hour
	// noNodes is a service without instances. A route needs a destination, and other VMs can get the former nodes' addresses.
	noNodes = "no-kubernetes-nodes"
)

// Prefix returns the start of the names of a cluster's load balancers.
func Prefix(cluster, clusterID string) string { return fmt.Sprintf("%.16s-%.8s-", cluster, clusterID) }

// Name returns the name of a service's load balancer. A later service of the same name gets another.
func Name(prefix string, s *corev1.Service) string {
	return fmt.Sprintf("%s%.16s-%.4x", prefix, s.Name, sha256.Sum256([]byte(s.UID)))
}

// Spec returns a load balancer that forwards a service's ports to their node ports.
func Spec(network string, s *corev1.Service, nodes []*corev1.Node) (*berthv1.LoadBalancer, error) {
	addresses, err := backends(s, nodes)
	if err != nil {
		return nil, err
	}
	lb := &berthv1.LoadBalancer{Network: network, Address: s.Spec.LoadBalancerIP}
	for _, port := range s.Spec.Ports {
		l, err := listener(s, port, addresses)
		if err != nil {
			return nil, fmt.Errorf("port %d/%s: %w", port.Port, port.Protocol, err)
		}
		lb.Listeners = append(lb.Listeners, l)
	}
	return lb, nil
}

func isLocal(s *corev1.Service) bool {
	return s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal
}

// backends returns the addresses of the nodes. In a large cluster, each service gets a stable subset.
func backends(s *corev1.Service, nodes []*corev1.Node) ([]netip.Addr, error) {
	var addresses []netip.Addr
	for _, n := range nodes {
		for _, a := range n.Status.Addresses {
			if ip, _ := netip.ParseAddr(a.Address); a.Type == corev1.NodeInternalIP && ip.Is4() && !slices.Contains(addresses, ip) {
				addresses = append(addresses, ip)
				break
			}
		}
	}
	if len(addresses) > maxAddresses && isLocal(s) {
		return nil, fmt.Errorf("the externalTrafficPolicy Local supports at most %d nodes; use Cluster", maxAddresses)
	}
	rank := func(a netip.Addr) []byte {
		sum := sha256.Sum256(append(a.AsSlice(), s.UID...))
		return sum[:]
	}
	slices.SortFunc(addresses, func(a, b netip.Addr) int { return slices.Compare(rank(a), rank(b)) })
	addresses = addresses[:min(len(addresses), maxAddresses)]
	slices.SortFunc(addresses, netip.Addr.Compare)
	return addresses, nil
}

func listener(s *corev1.Service, port corev1.ServicePort, nodes []netip.Addr) (*berthv1.Listener, error) {
	if port.NodePort == 0 {
		return nil, errors.New("the load balancer needs a node port; remove allocateLoadBalancerNodePorts")
	}
	backend := &berthv1.RouteBackend{}
	for _, a := range nodes {
		backend.Addresses = append(backend.Addresses, netip.AddrPortFrom(a, uint16(port.NodePort)).String())
	}
	route, protocol := &berthv1.Route{Backends: []*berthv1.RouteBackend{backend}}, strings.ToLower(string(port.Protocol))
	if s.Spec.SessionAffinity == corev1.ServiceAffinityClientIP {
		route.Balance = "hash"
	}
	l := &berthv1.Listener{Name: fmt.Sprintf("%s-%d", protocol, port.Port), Port: uint32(port.Port), Protocol: protocol, Routes: []*berthv1.Route{route}, AllowFrom: sourceRanges(s)}
	switch {
	case port.Protocol == corev1.ProtocolTCP:
		route.Check, l.IdleTimeout = &berthv1.AddressCheck{Path: "/healthz", Port: proxyHealthPort}, durationpb.New(tcpIdleTimeout)
		if isLocal(s) {
			route.Check.Port = uint32(s.Spec.HealthCheckNodePort)
		}
	case port.Protocol != corev1.ProtocolUDP:
		return nil, errors.New("only TCP and UDP are supported")
	case isLocal(s):
		return nil, errors.New("UDP has no health checks, which the externalTrafficPolicy Local needs; use Cluster")
	}
	if len(nodes) == 0 {
		backend.Service, route.Check = noNodes, nil
	}
	return l, nil
}

// sourceRanges returns the clients that a service admits. The API server has validated them, but allows spaces and host bits.
func sourceRanges(s *corev1.Service) (ranges []string) {
	texts := s.Spec.LoadBalancerSourceRanges
	if len(texts) == 0 {
		texts = strings.Split(s.Annotations[corev1.AnnotationLoadBalancerSourceRangesKey], ",")
	}
	for _, text := range texts {
		text = strings.TrimSpace(text)
		if p, err := netip.ParsePrefix(text); err == nil {
			text = p.Masked().String()
		}
		if text != "" && !slices.Contains(ranges, text) {
			ranges = append(ranges, text)
		}
	}
	return ranges
}
