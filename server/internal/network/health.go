package network

import (
	"context"
	"fmt"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/network/ipam"
)

// sharedKinds are those on which the traffic of all tenants depends.
var sharedKinds = []string{networkkind.OVN.Name, networkkind.ExternalNetwork.Name, networkkind.BGP.Name}

var health = feature.HealthSource{Kinds: sharedKinds, OldDefaults: []func(*feature.Report){findOpenNetworks, findSharedBridges}, Find: func(_ context.Context, r *feature.Report) {
	for _, kind := range sharedKinds {
		r.Unready(resource.Lookup(kind).About(), func(_ *berthv1.Resource, p *feature.Problem) { p.Critical = true })
	}
	for res := range r.View.Resources(networkkind.OVN.Name, "") {
		for server, cause := range resource.Details(res, &berthv1.OVNStatus{}).GetProblems() {
			r.Add(feature.Problem{
				Kind: "server", Name: server, Check: "ovn", Summary: "does not serve OVN's databases", Cause: cause,
				NextStep: "berth describe ovn " + res.GetName(), Settling: r.Changing(res),
			})
		}
	}
	for res := range r.View.Resources(networkkind.ExternalNetwork.Name, "") {
		status := resource.Details(res, &berthv1.ExternalNetworkStatus{})
		for family, size := range status.GetSize() {
			used := status.GetUsed()[family]
			p := feature.About(res, "addresses-"+family, "has %d%% of its addresses in use", fmt.Sprintf("%.0f %s addresses are free", size-used, family))
			p.NextStep = "add a range, or delete unused floating IPs"
			r.Full(p, used, size)
		}
	}
	for res := range r.View.Resources(networkkind.Network.Name, "") {
		for _, u := range ipam.UsageOf(r.View, res) {
			p := feature.About(res, "addresses-"+u.Subnet.Addr().String(), "has %d%% of a subnet's addresses in use", fmt.Sprintf("%s has %.0f free addresses", u.Subnet, u.Free))
			p.NextStep = feature.Command("network status", p.Namespace, p.Name)
			r.Full(p, u.Used, u.Used+u.Free)
		}
	}
}}
