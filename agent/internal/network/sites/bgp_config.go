package sites

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/network/networkkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// retrySeconds is the time between two attempts to connect to a neighbor.
const retrySeconds = 5

// neighbor is a border router on one of a speaker's subnets.
type neighbor struct {
	*berthv1.BGPNeighbor
	address, local netip.Addr
	password       string
	// unusable is why the neighbor is not configured.
	unusable error
}

func familyName(a netip.Addr) string {
	if a.Is4() {
		return "ipv4"
	}
	return "ipv6"
}

// subnetsOf returns the addresses of ports, with their prefix lengths.
func subnetsOf(ports ...*berthv1.AppliancePort) (all []netip.Prefix) {
	for _, p := range ports {
		for _, text := range p.GetAddresses() {
			if address, err := netip.ParsePrefix(text); err == nil {
				all = append(all, address)
			}
		}
	}
	return all
}

// neighborsOf returns the neighbors that a speaker reaches through its last port.
func neighborsOf(spec *berthv1.BGP, layout *berthv1.Appliance) (all []*neighbor) {
	own := subnetsOf(layout.GetPorts()[len(layout.GetPorts())-1])
	for _, n := range spec.GetNeighbors() {
		address, _ := netip.ParseAddr(n.GetAddress())
		if i := slices.IndexFunc(own, func(p netip.Prefix) bool { return p.Contains(address) }); i >= 0 {
			all = append(all, &neighbor{BGPNeighbor: n, address: address, local: own[i].Addr()})
		}
	}
	return all
}

// routerID returns the speaker's first IPv4 address, or else a hash of its first address.
func routerID(layout *berthv1.Appliance) netip.Addr {
	own := subnetsOf(layout.GetPorts()...)
	if i := slices.IndexFunc(own, func(p netip.Prefix) bool { return p.Addr().Is4() }); i >= 0 {
		return own[i].Addr()
	}
	sum := sha256.Sum256(fmt.Append(nil, own))
	return netip.AddrFrom4([4]byte{10, sum[0], sum[1], sum[2]})
}

// gobgpConfig returns the daemon's configuration. Its table holds only the routes that the agent adds, so
// it never passes one neighbor's routes to another. The agent reads the received routes from before the
// import policy.
func gobgpConfig(spec *berthv1.BGP, id netip.Addr, neighbors []*neighbor) []byte {
	type object = map[string]any
	hold, configured := spec.GetHoldTime().GetSeconds(), []object{}
	if hold == 0 {
		hold = 9
	}
	for _, n := range neighbors {
		if n.unusable != nil {
			continue
		}
		configured = append(configured, object{
			"config":    object{"neighbor-address": n.address, "peer-as": n.GetAsn(), "auth-password": n.password},
			"transport": object{"config": object{"local-address": n.local}},
			"timers": object{"config": object{
				"hold-time": hold, "keepalive-interval": hold / 3, "connect-retry": retrySeconds, "idle-hold-time-after-reset": retrySeconds,
			}},
			"afi-safis": []object{{
				"config":       object{"afi-safi-name": familyName(n.address) + "-unicast"},
				"prefix-limit": object{"config": object{"max-prefixes": n.GetMaxPrefixes()}},
			}},
		})
	}
	data, _ := json.MarshalIndent(object{ // these types always encode
		"global": object{
			"config":       object{"as": spec.GetAsn(), "router-id": id},
			"apply-policy": object{"config": object{"import-policy-list": []string{"own"}, "default-import-policy": "reject-route"}},
		},
		"policy-definitions": []object{{"name": "own", "statements": []object{{
			"conditions": object{"bgp-conditions": object{"route-type": "local"}}, "actions": object{"route-disposition": "accept-route"},
		}}}},
		"neighbors": configured,
	}, "", " ")
	return data
}

// limitUpdates returns the wanted configuration, but with the old settings of the changed neighbors after
// the first limit. A reload of gobgpd 3.10 updates only one neighbor, and silently loses the other updates.
func limitUpdates(old, wanted []byte, limit int) []byte {
	type file struct {
		Global    json.RawMessage   `json:"global"`
		Neighbors []json.RawMessage `json:"neighbors"`
		Policies  json.RawMessage   `json:"policy-definitions"`
	}
	addressOf := func(data json.RawMessage) any {
		var n struct{ Config map[string]any }
		_ = json.Unmarshal(data, &n) // gobgpConfig encoded it
		return n.Config["neighbor-address"]
	}
	var before, next file
	if json.Unmarshal(old, &before) != nil || json.Unmarshal(wanted, &next) != nil {
		return wanted
	}
	for i, n := range next.Neighbors {
		j := slices.IndexFunc(before.Neighbors, func(b json.RawMessage) bool { return addressOf(b) == addressOf(n) })
		if j >= 0 && !slices.Equal(before.Neighbors[j], n) {
			if limit--; limit < 0 {
				next.Neighbors[i] = before.Neighbors[j]
			}
		}
	}
	data, _ := json.MarshalIndent(next, "", " ") // it was decoded above
	return data
}

// received is a route that a neighbor announces.
type received struct {
	to   netip.Prefix
	path []uint32
}

// filter decides which received routes are used.
type filter struct {
	asn uint32
	// own are the prefixes that belong to the cluster.
	own []netip.Prefix
}

func newFilter(spec *berthv1.BGP, layout *berthv1.Appliance) filter {
	return filter{spec.GetAsn(), slices.Concat(subnetsOf(layout.GetPorts()...), slices.Collect(maps.Keys(onLinkOf(layout))), networkkind.BGPSubnets(spec))}
}

func within(p, outer netip.Prefix) bool { return outer.Bits() <= p.Bits() && outer.Contains(p.Addr()) }

// refusal returns why a route is ignored, or "".
func (f filter) refusal(n *berthv1.BGPNeighbor, r received) string {
	accepts := func(text string) bool {
		outer, err := netip.ParsePrefix(text)
		return err == nil && within(r.to, outer)
	}
	switch a := r.to.Addr(); {
	case slices.Contains(r.path, f.asn):
		return "its AS path contains the gateways' own number"
	case r.to.Bits() == 0 && n.GetAcceptDefault():
	case r.to.Bits() == 0:
		return "a default route needs accept_default"
	case slices.ContainsFunc(f.own, func(own netip.Prefix) bool { return within(r.to, own) }):
		return "the addresses belong to this cluster"
	case a.IsLoopback() || a.IsLinkLocalUnicast() || a.IsMulticast():
		return "the addresses are reserved"
	case !slices.ContainsFunc(n.GetAccept(), accepts):
		return "not within accept"
	}
	return ""
}
