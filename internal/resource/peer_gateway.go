package resource

import (
	"cmp"
	"fmt"
	"net/netip"

	"github.com/berthd/berth/internal/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// GatewayTCPPorts is the number of ports from a gateway's tcp_port.
const GatewayTCPPorts = 1024

// PeerGateway is the kind "peer_gateway".
var PeerGateway = &Kind[*berthv1.PeerGateway]{
	Info: Info{
		Name: "peer_gateway", Description: "HAProxy replicas that carry calls to and from peers over mutual TLS.",
		Scope: Namespaced, Since: 3, Read: "read", Write: "network", Controllers: []string{"peer_gateway"},
		Order: AfterJobs, // its replicas must not take the addresses that jobs fix
		Addressing: &Addressing{Sources: []string{"network"}, Keeps: true, Held: func(r *berthv1.Resource, get Getter) Addresses {
			return Addresses{"address": ownedDetail(r, get, "floating_ip", tenantnet.PeerGatewayName(r.GetName()), "address")}
		}},
	},
	Example:  &berthv1.PeerGateway{Replicas: 2, Port: 7466, HttpPort: 7467, TcpPort: 17000},
	Validate: validatePeerGateway,
	Admit:    admitPeerGateway,
	Needs:    func(*berthv1.PeerGateway) []Need { return []Need{{Capability: "submit"}} },
	Refs:     func(g *berthv1.PeerGateway) []Ref { return refsTo("network", g.GetNetwork()) },
	Columns: []Column[*berthv1.PeerGateway]{
		{"network", (*berthv1.PeerGateway).GetNetwork},
		{"http port", func(g *berthv1.PeerGateway) string { return fmt.Sprint(g.GetHttpPort()) }},
	},
	Details: []Detail{{"endpoints", "endpoints"}},
}

// GatewayStatus returns the details of a gateway's status. It is empty if r is nil.
func GatewayStatus(r *berthv1.Resource) *berthv1.PeerGatewayStatus {
	return Details(r, &berthv1.PeerGatewayStatus{})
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
	address := stringsOf(Encode(g).GetFields()["address"])
	switch {
	case g.GetPort() == g.GetHttpPort():
		return invalid("http_port", "port and http_port are both %d", g.GetPort())
	case overlaps(g.GetPort()) || overlaps(g.GetHttpPort()):
		return invalid("tcp_port", "the ports %d-%d include port or http_port", first, end-1)
	case reserved(g.GetPort()) || reserved(g.GetHttpPort()) || first <= lastOwnPort && firstOwnPort < end:
		return invalid("port", "the ports %d-%d are reserved for Berth", firstOwnPort, lastOwnPort).WithRemedy("change port, http_port or tcp_port")
	case len(address) > 0 && g.GetNetwork() == "":
		return invalid("address", "address needs a tenant network").WithRemedy("set network, or remove address")
	}
	return cmp.Or(
		checkOptionalName("network", g.GetNetwork()), checkOnePerFamily("address", address),
		checkList("advertise", g.GetAdvertise(), MaxPeerAddresses, `use "IP:PORT", such as "203.0.113.7:7466"`, parses(ParseEndpoint)),
		checkList("clients", g.GetClients(), 32, `use a CIDR, such as "10.0.0.0/8"`, parses(tenantnet.ParsePrefix)))
}

func admitPeerGateway(a Admission, g *berthv1.PeerGateway) error {
	if job := tenantnet.PeerGatewayName(a.Ref.GetName()); !IsLabel(job) || !IsLabel(a.Ref.GetNamespace()) {
		return invalid("name", "%s.%s cannot be part of a DNS name", job, a.Ref.GetNamespace()).WithRemedy("use a name of up to 52 characters, and a namespace in lower case")
	}
	if g.GetNetwork() == "" {
		if err := a.operatorOnly("network", "no network"); err != nil {
			return err
		}
	} else if len(g.GetAdvertise()) > 0 { // peers connect to these addresses from their own networks
		if err := a.operatorOnly("advertise", "advertise"); err != nil {
			return err
		}
	}
	for r := range a.Resources(a.Ref.GetKind(), "") {
		network := r.GetSpec().GetFields()["network"].GetStringValue()
		if r.Ref().Key() != a.Ref.Key() && network == g.GetNetwork() && (network == "" || r.GetNamespace() == a.Ref.GetNamespace()) {
			return conflict("network", "%s already serves this network", a.describe(r)).WithRemedy("raise its replicas instead")
		}
	}
	return a.checkClusterLimit(MaxGateways)
}

// ExternalNetworkOf returns the external network of a network or its router, or "".
func ExternalNetworkOf(s State, network *berthv1.Resource) string {
	for user := range s.ResourceUsers(network.Ref()) {
		if user.GetKind() == Router.Name && user.GetDeleteTime() == nil {
			return Router.Spec(user).GetGateway()
		}
	}
	return Network.Spec(network).GetGateway()
}
