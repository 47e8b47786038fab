// Package peerroutes derives from the replicated state which calls may pass between a cluster and its
// peers: the routes of a gateway, and the DNS answers for imported services. It has no I/O.
//
// Package dispatch sends the results to agents, and package peering maintains their inputs.
package peerroutes

import (
	"iter"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// Peer is a peering.
type Peer struct {
	Region string
	Spec   *berthv1.Peering
}

// PeerOf returns the peering in r, which may be nil. ok is false if there is none, or it is being deleted.
func PeerOf(r *berthv1.Resource) (p Peer, ok bool) {
	return Peer{r.GetName(), traffickind.Peering.Spec(r)}, r != nil && r.GetDeleteTime() == nil && !traffickind.IsUnconfirmedPeering(r)
}

// Shares reports whether a namespace exchanges services with the peer.
func (p Peer) Shares(namespace string) bool {
	return len(p.Spec.GetNamespaces()) == 0 || slices.Contains(p.Spec.GetNamespaces(), namespace)
}

// MayCall reports whether the peer may call a namespace's exported service.
func (p Peer) MayCall(namespace string, export *berthv1.ExportedService) bool {
	return p.Shares(namespace) && (slices.Contains(export.GetPeers(), traffickind.AllPeers) || slices.Contains(export.GetPeers(), p.Region))
}

// GatewayID returns the GatewayInfo.id of a gateway.
func GatewayID(r *berthv1.Resource) string { return r.GetNamespace() + "/" + r.GetName() }

// DNSName returns the name of an exported service in its peers.
func DNSName(region, namespace, service string) string {
	return service + "." + namespace + "." + region + ".berth"
}

// ImportRef returns where an imported service is stored.
func ImportRef(region, namespace, service string) *berthv1.ResourceRef {
	return &berthv1.ResourceRef{Kind: traffickind.KindImport, Name: region + "." + namespace + "." + service}
}

// Stored iterates over the resources that hold a peer's services.
func Stored(view *state.View, region string) iter.Seq[*berthv1.Resource] {
	return func(yield func(*berthv1.Resource) bool) {
		for r := range view.ResourcesFrom(&berthv1.ResourceRef{Kind: traffickind.KindImport, Name: region + "."}, false) {
			if !strings.HasPrefix(r.GetName(), region+".") || !yield(r) {
				return
			}
		}
	}
}

// Imports returns the peer's services in the shared namespaces.
func (p Peer) Imports(view *state.View) (all []*berthv1.ImportedService) {
	for r := range Stored(view, p.Region) {
		if i := traffickind.ImportOf(r); p.Shares(i.GetService().GetNamespace()) {
			all = append(all, i)
		}
	}
	return all
}

// serves reports whether a gateway carries the calls of a namespace.
func serves(gateway *berthv1.Resource, namespace string) bool {
	return gateway.GetDeleteTime() == nil && (gateway.GetNamespace() == namespace || gateway.GetSpec().GetFields()["network"].GetStringValue() == "")
}

// Routes returns the routes of the gateway that has an allocation on a node, or nil. region is the cluster's own.
func Routes(view *state.View, region, nodeID, allocID string) *berthv1.GatewayRoutes {
	alloc := view.Alloc(allocID)
	name, ok := strings.CutPrefix(view.Job(alloc.GetNamespace(), alloc.GetJob()).GetOwner(), traffickind.PeerGateway.Name+"/")
	gateway := view.Resource(traffickind.PeerGateway.Ref(alloc.GetNamespace(), name))
	if !ok || gateway == nil || alloc.GetNodeId() != nodeID {
		return nil
	}
	routes := &berthv1.GatewayRoutes{Spec: traffickind.PeerGateway.Spec(gateway), Region: region, Id: GatewayID(gateway)}
	if spec := routes.GetSpec(); spec.GetNetwork() == "" && len(spec.GetClients()) == 0 {
		var addresses []string
		for n := range view.Nodes("") {
			addresses = append(addresses, n.GetAddress())
		}
		routes.Spec = proto.CloneOf(spec)
		routes.Spec.Clients = haproxy.DefaultClients(addresses)
	}
	var peers []Peer
	for r := range view.Resources(traffickind.Peering.Name, "") {
		p, ok := PeerOf(r)
		info := traffickind.PeeringStatus(r).GetInfo()
		if !ok || info == nil {
			continue
		}
		info.Addresses = nil
		peers, routes.Peers = append(peers, p), append(routes.Peers, &berthv1.GatewayPeer{Region: p.Region, Info: info})
		for _, i := range p.Imports(view) {
			if serves(gateway, i.GetService().GetNamespace()) {
				routes.Imports = append(routes.Imports, i)
			}
		}
	}
	for r := range view.Resources(traffickind.ExportedService.Name, "") {
		if r.GetDeleteTime() != nil || traffickind.ExportStatus(r).GetGateway() != routes.GetId() || !serves(gateway, r.GetNamespace()) {
			continue
		}
		export, spec := &berthv1.GatewayExport{Namespace: r.GetNamespace(), Name: r.GetName()}, traffickind.ExportedService.Spec(r)
		for _, p := range peers {
			if p.MayCall(r.GetNamespace(), spec) {
				export.Peers = append(export.Peers, p.Region)
			}
		}
		routes.Exports = append(routes.Exports, export)
	}
	return routes
}

// Gateways iterates over the gateways that serve an imported service, with its port on each.
func Gateways(view *state.View, i *berthv1.ImportedService) iter.Seq2[*berthv1.Resource, uint32] {
	return func(yield func(*berthv1.Resource, uint32) bool) {
		for r := range view.Resources(traffickind.PeerGateway.Name, "") {
			if serves(r, i.GetService().GetNamespace()) && !yield(r, i.PortOn(traffickind.PeerGateway.Spec(r))) {
				return
			}
		}
	}
}

// Instances returns the gateways' replicas as the instances of a peer's service.
func Instances(view *state.View, region, namespace, service string) (all []*berthv1.ServiceInstance) {
	stored := view.Resource(ImportRef(region, namespace, service))
	if stored == nil {
		return nil
	}
	if p, ok := PeerOf(view.Resource(traffickind.Peering.Ref("", region))); !ok || !p.Shares(namespace) {
		return nil
	}
	for gateway, port := range Gateways(view, traffickind.ImportOf(stored)) {
		job := tenantnet.PeerGatewayName(gateway.GetName())
		for i := range view.ServiceInstances(gateway.GetNamespace(), job) {
			if i.GetJob() == job { // any job can register a service of that name
				all = append(all, &berthv1.ServiceInstance{
					Address: i.GetAddress(), Addresses: i.GetAddresses(), Network: i.GetNetwork(), Port: port, Ready: i.GetReady(),
				})
			}
		}
	}
	return all
}

// Names returns the DNS data of all imported services. It returns false if there are more than limit.
func Names(view *state.View, limit int) (names []*berthv1.Known, complete bool) {
	stored := slices.Collect(view.Resources(traffickind.KindImport, ""))
	if len(stored) > limit {
		return nil, false
	}
	for _, r := range stored {
		i := traffickind.ImportOf(r)
		region, namespace, service := i.GetRegion(), i.GetService().GetNamespace(), i.GetService().GetName()
		names = append(names, &berthv1.Known{Topic: berthv1.ImportTopic(region, namespace, service), Instances: Instances(view, region, namespace, service)})
	}
	return names, true
}

// Topics returns the parts of the state that Instances depends on.
func Topics(view *state.View) []state.Topic {
	topics := []state.Topic{{Table: state.TableResources}}
	for r := range view.Resources(traffickind.PeerGateway.Name, "") {
		topics = append(topics, state.Topic{Table: state.TableServices, Key: state.JobKey(r.GetNamespace(), tenantnet.PeerGatewayName(r.GetName()))})
	}
	return topics
}
