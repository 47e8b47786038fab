package api

import (
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// newAddressCluster has the external network "public", and the network "lan" in the namespace "shop".
func newAddressCluster(t *testing.T) networkCluster {
	c := newNetworkCluster(t)
	c.put("operator", "ovn/default", ``, 200, "")
	c.put("operator", "external_network/public", publicNetwork, 200, "")
	c.put("shop", "network/lan", `"subnets": ["10.1.1.0/24"], "gateway": "public"`, 200, "")
	c.update(func(tx *state.Tx) { tx.SetFeatureLevel(4) })
	return c
}

func TestBlocksAndForwardsAdmission(t *testing.T) {
	c := newAddressCluster(t)
	const two = `"physical": {"name": "uplink"}, "subnets": ["203.0.113.0/24", "198.51.100.0/28"], "ranges": ["203.0.113.10", "198.51.100.5"]`
	c.put("operator", "external_network/public", two, 200, "")
	c.put("operator", "external_network/public", two+`, "routed": [{"subnet": "10.1.1.0/28"}]`, 409, "overlaps")
	c.put("operator", "external_network/public", two+`, "routed": [{"subnet": "198.19.0.0/28"}]`, 200, "198.51.100.0/28,198.19.0.0/28")
	c.put("rival", "network/lan", `"subnets": ["198.19.0.0/24"], "gateway": "public"`, 409, "overlaps")
	c.put("shop", "floating_ip/f", `"external_network": "public", "address": "198.51.100.5"`, 200, "")
	c.put("operator", "external_network/public", publicNetwork, 409, "has the address 198.51.100.5")

	const shared = `"external_network": "public", "network": "lan", "use_router_address": true, "forwards": `
	c.put("shop", "floating_ip/f", shared+`[{"port": "10-20/tcp", "target": "a.b[0]"}]`, 200, "")
	c.put("shop", "floating_ip/g", shared+`[{"port": "20/tcp", "target": "a.b[0]"}]`, 409, "already forwards")
	c.put("shop", "floating_ip/g", shared+`[{"port": "20/udp", "target": "a.b[0]"}]`, 200, "")
	c.put("operator", "external_network/public", publicNetwork, 200, "")
}

func TestWideningAdmission(t *testing.T) {
	c := newAddressCluster(t)
	c.put("shop", "network/back", `"subnets": ["10.1.2.0/24"]`, 200, "")
	c.update(func(tx *state.Tx) {
		tx.PutAlloc(&berthv1.Alloc{
			Id: "00000000-0000-4000-8000-000000000000", Namespace: "shop", Job: "web", Group: "g", NodeId: "n",
			Assignment: &berthv1.Assignment{Attachments: []*berthv1.AttachmentGrant{
				{Network: "lan", Port: "p1", Mac: "0a:00:00:00:00:01", Addresses: []string{"10.1.1.3/24"}},
				{Network: "back", Port: "p2", Mac: "0a:00:00:00:00:02", Addresses: []string{"10.1.2.3/24"}},
			}},
		})
	})
	c.put("shop", "network/lan", `"subnets": ["10.1.1.0/25"]`, 409, "can only be widened")
	c.put("shop", "network/lan", `"subnets": ["10.1.0.0/22"]`, 409, "web.g[0] is attached to both")
	c.put("shop", "network/lan", `"subnets": ["10.1.0.0/23"]`, 200, "")
	c.put("shop", "virtual_ip/v", `"network": "lan", "ports": ["80/tcp"], "addresses": ["10.1.1.1"]`, 409, "not a workload address")
	c.put("shop", "network/lan", `"subnets": ["10.1.1.0/24"]`, 200, "") // no instance has the wider one yet
}

func TestMirrorPermissions(t *testing.T) {
	c := newAddressCluster(t)
	const own, outside = `"network": "lan", "target": "ids.g[0]"`, `"network": "lan", "collector": "192.0.2.9"`
	c.put("rival", "traffic_mirror/m", own, 404, "does not exist")
	c.put("shop", "traffic_mirror/m", outside, 403, "cluster-write")
	c.put("shop", "traffic_mirror/m", own, 200, "")
	c.put("shop", "traffic_mirror/m", outside, 403, "cluster-write")
	c.call("rival", "DELETE", "resources/traffic_mirror/m?namespace=shop", 403, "network")
	c.call("shop", "DELETE", "resources/traffic_mirror/m?namespace=shop", 200, "")

	c.put("operator", "traffic_mirror/audit", outside, 200, "")
	c.put("shop", "traffic_mirror/audit", own, 403, "cluster-write")
	c.call("shop", "DELETE", "resources/traffic_mirror/audit?namespace=shop", 403, "cluster-write")
}
