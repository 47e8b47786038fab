package traffickind

import (
	"cmp"
	"fmt"
	"net/netip"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// GatewayTCPPorts is the number of ports from a gateway's tcp_port.
const GatewayTCPPorts = 1024

// PeerGateway is the kind "peer_gateway".
var PeerGateway = &resource.Kind[*berthv1.PeerGateway]{
	Info: resource.Info{
		Name: "peer_gateway", Description: "HAProxy replicas that carry calls to and from peers over mutual TLS.",
		Scope: resource.Namespaced, Since: 3, Read: "read", Write: "network", Controllers: []string{"peer_gateway"},
		Order: resource.AfterJobs, // its replicas must not take the addresses that jobs fix
		Addressing: &resource.Addressing{Sources: []string{"network"}, Keeps: true, Held: func(r *berthv1.Resource, get resource.Getter) resource.Addresses {
			return resource.Addresses{"address": resource.OwnedDetail(r, get, "floating_ip", tenantnet.PeerGatewayName(r.GetName()), "address")}
		}},
	},
	Example:  &berthv1.PeerGateway{Replicas: 2, Port: 7466, HttpPort: 7467, TcpPort: 17000},
	Validate: validatePeerGateway,
	Admit:    admitPeerGateway,
	Needs:    func(*berthv1.PeerGateway) []resource.Need { return []resource.Need{{Capability: "submit"}} },
	Refs:     func(g *berthv1.PeerGateway) []resource.Ref { return resource.RefsTo("network", g.GetNetwork()) },
	Columns: []resource.Column[*berthv1.PeerGateway]{
		{Title: "network", Value: (*berthv1.PeerGateway).GetNetwork},
		{Title: "http port", Value: func(g *berthv1.PeerGateway) string { return fmt.Sprint(g.GetHttpPort()) }},
	},
	Details: []resource.Detail{{Title: "endpoints", Field: "endpoints"}},
}

// GatewayStatus returns the details of a gateway's status. It is empty if r is nil.
func GatewayStatus(r *berthv1.Resource) *berthv1.PeerGatewayStatus {
	return resource.Details(r, &berthv1.PeerGatewayStatus{})
}

// ParseEndpoint parses an address at which a gateway accepts its peers.
func ParseEndpoint(text string) (netip.AddrPort, error) {
	a, err := netip.ParseAddrPort(text)
	if ip := a.Addr(); err != nil || a.Port() == 0 || ip.Zone() != "" || ip.Is4In6() || !ip.IsGlobalUnicast() && !ip.IsLoopback() {
		return a, fmt.Errorf("invalid endpoint %.80q", text)
	}
	return a, nil
}

func validatePeerGateway(g *berthv1.PeerGateway) error {
	const firstOwnPort, lastOwnPort = 7460, 7465
	first, end := g.GetTcpPort(), g.GetTcpPort()+GatewayTCPPorts
	overlaps := func(port uint32) bool { return first <= port && port < end }
	reserved := func(port uint32) bool { return firstOwnPort <= port && port <= lastOwnPort }
	address := resource.StringsOf(resource.Encode(g).GetFields()["address"])
	switch {
	case g.GetPort() == g.GetHttpPort():
		return resource.Invalid("http_port", "port and http_port are both %d", g.GetPort())
	case overlaps(g.GetPort()) || overlaps(g.GetHttpPort()):
		return resource.Invalid("tcp_port", "the ports %d-%d include port or http_port", first, end-1)
	case reserved(g.GetPort()) || reserved(g.GetHttpPort()) || first <= lastOwnPort && firstOwnPort < end:
		return resource.Invalid("port", "the ports %d-%d are reserved for Berth", firstOwnPort, lastOwnPort).WithRemedy("change port, http_port or tcp_port")
	case len(address) > 0 && g.GetNetwork() == "":
		return resource.Invalid("address", "address needs a tenant network").WithRemedy("set network, or remove address")
	}
	return cmp.Or(
		resource.CheckOptionalName("network", g.GetNetwork()), networkkind.CheckOnePerFamily("address", address),
		resource.CheckList("advertise", g.GetAdvertise(), MaxPeerAddresses, `use "IP:PORT", such as "203.0.113.7:7466"`, resource.Parses(ParseEndpoint)),
		resource.CheckList("clients", g.GetClients(), 32, `use a CIDR, such as "10.0.0.0/8"`, resource.Parses(tenantnet.ParsePrefix)))
}

func admitPeerGateway(a resource.Admission, g *berthv1.PeerGateway) error {
	if job := tenantnet.PeerGatewayName(a.Ref.GetName()); !resource.IsLabel(job) || !resource.IsLabel(a.Ref.GetNamespace()) {
		return resource.Invalid("name", "%s.%s cannot be part of a DNS name", job, a.Ref.GetNamespace()).WithRemedy("use a name of up to 52 characters, and a namespace in lower case")
	}
	if g.GetNetwork() == "" {
		if err := a.OperatorOnly("network", "no network"); err != nil {
			return err
		}
	} else if len(g.GetAdvertise()) > 0 { // peers connect to these addresses from their own networks
		if err := a.OperatorOnly("advertise", "advertise"); err != nil {
			return err
		}
	}
	for r := range a.Resources(a.Ref.GetKind(), "") {
		network := r.GetSpec().GetFields()["network"].GetStringValue()
		if r.Ref().Key() != a.Ref.Key() && network == g.GetNetwork() && (network == "" || r.GetNamespace() == a.Ref.GetNamespace()) {
			return resource.Conflict("network", "%s already serves this network", a.Describe(r)).WithRemedy("raise its replicas instead")
		}
	}
	return checkClusterLimit(a, MaxGateways)
}

// ExternalNetworkOf returns the external network of a network or its router, or "".
func ExternalNetworkOf(s resource.State, network *berthv1.Resource) string {
	for user := range s.ResourceUsers(network.Ref()) {
		if user.GetKind() == networkkind.Router.Name && user.GetDeleteTime() == nil {
			return networkkind.Router.Spec(user).GetGateway()
		}
	}
	return networkkind.Network.Spec(network).GetGateway()
}
