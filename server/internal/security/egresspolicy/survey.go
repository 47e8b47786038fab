package egresspolicy

import (
	"context"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// lookupTimeout limits all name lookups of one survey, which delay a change of the policy.
const lookupTimeout = 5 * time.Second

var (
	publishingKinds = []string{networkkind.ExternalNetwork.Name, traffickind.AddressPool.Name}
	surveyedKinds   = append([]string{storagekind.Ceph.Name, storagekind.StoragePool.Name}, publishingKinds...)
)

// networks is what the servers know about the cluster's addresses.
type networks struct {
	// subnets are the nodes' and Ceph's.
	subnets []netip.Prefix
	// hosts are the addresses of nodes, servers, BMCs and storage servers.
	hosts []netip.Addr
	// published are the ranges of floating IPs and load balancers.
	published []tenantnet.Range
	// endpoints are the API and the S3 gateways.
	endpoints []netip.AddrPort
}

// survey collects the cluster's networks. complete is false if a host name did not resolve.
func survey(ctx context.Context, view *state.View, servers []*berthv1.Member, names *resolver) (n networks, complete bool) {
	var hosts []string
	for node := range view.Nodes("") {
		if view.Machine(node.GetId()) == nil { // a machine's address belongs to the job that it runs
			hosts = append(append(hosts, node.GetAddress()), node.GetHostAddresses()...)
			n.addSubnets(node.GetHostNetworks()...)
		}
	}
	for _, s := range servers {
		hosts = append(hosts, hostOf(s.GetRaftAddress()), hostOf(s.GetGossipAddress()), hostOf(s.GetGrpcAddress()), hostOf(s.GetHttpAddress()))
		n.addEndpoints(s.GetGrpcAddress(), s.GetHttpAddress())
	}
	for m := range view.Machines("") {
		hosts = append(hosts, hostOf(m.GetSpec().GetBmc()))
	}
	for r := range view.Resources(storagekind.Ceph.Name, "") {
		n.addSubnets(storagekind.Ceph.Spec(r).GetNetwork())
		for _, host := range storagekind.CephStatus(r).GetHosts() {
			n.addEndpoints(host.GetGateway().GetAddress())
		}
	}
	for r := range view.Resources(storagekind.StoragePool.Name, "") {
		hosts = append(hosts, storageHosts(storagekind.StoragePool.Spec(r))...)
	}
	for _, kind := range publishingKinds {
		for r := range view.Resources(kind, "") {
			n.published = append(n.published, networkkind.StoredRanges(r)...)
		}
	}
	n.hosts, complete = names.resolve(ctx, hosts)
	return n, complete
}

func (n *networks) addSubnets(texts ...string) {
	for _, text := range texts {
		if subnet, ok := securitykind.EgressPrefix(text); ok {
			n.subnets = append(n.subnets, subnet)
		}
	}
}

func (n *networks) addEndpoints(texts ...string) {
	for _, text := range texts {
		if endpoint, ok := securitykind.EgressEndpoint(text); ok && endpoint.Addr().IsGlobalUnicast() {
			n.endpoints = append(n.endpoints, endpoint)
		}
	}
}

// storageHosts returns the servers that a pool names.
func storageHosts(p *berthv1.StoragePool) (hosts []string) {
	for _, list := range [][]string{p.GetRbd().GetMonitors(), p.GetLun().GetTargets(), p.GetLvm().GetTargets()} {
		for _, address := range list {
			hosts = append(hosts, hostOf(address))
		}
	}
	if source := p.GetFilesystem().GetSource(); strings.HasPrefix(source, "//") {
		hosts = append(hosts, hostOf(strings.TrimPrefix(source, "//")))
	} else if servers, _, ok := strings.Cut(source, ":/"); ok {
		for server := range strings.SplitSeq(servers, ",") {
			hosts = append(hosts, hostOf(server))
		}
	}
	return hosts
}

// hostOf returns the host of a URL, of HOST[:PORT][/PATH] or of an IP address, or else "".
func hostOf(address string) string {
	address = strings.TrimPrefix(strings.TrimPrefix(address, "v1:"), "v2:") // Ceph's protocol versions
	if _, err := netip.ParseAddr(address); err == nil {
		return address
	}
	if !strings.Contains(address, "://") {
		address = "//" + address
	}
	u, err := url.Parse(address)
	if err != nil {
		return ""
	}
	return u.Hostname()
}

// resolver resolves host names, and keeps the last answer for a name that fails.
type resolver struct {
	lookup  func(ctx context.Context, network, host string) ([]netip.Addr, error)
	answers map[string][]netip.Addr
}

func (r *resolver) resolve(ctx context.Context, hosts []string) (all []netip.Addr, complete bool) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	answers, complete := map[string][]netip.Addr{}, true
	for _, host := range hosts {
		if ip, err := netip.ParseAddr(host); err == nil {
			all = append(all, ip)
			continue
		}
		if _, done := answers[host]; done || host == "" {
			continue
		}
		ips, err := r.lookup(ctx, "ip", host)
		if err != nil {
			ips, complete = r.answers[host], false
		}
		answers[host], all = ips, append(all, ips...)
	}
	r.answers = answers
	return all, complete
}
