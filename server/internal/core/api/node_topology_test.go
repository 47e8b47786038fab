package api

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// addGPUNodes adds nodes with three GPUs, one of them unhealthy. Project shop may use only the pool "shared".
func (c *securedCluster) addGPUNodes() {
	gpus := &berthv1.Hardware{Devices: []*berthv1.Device{
		{Id: "g0", Kind: "gpu", Healthy: true}, {Id: "g1", Kind: "gpu", Healthy: true}, {Id: "g2", Kind: "gpu"}, {Id: "v0", Kind: "vf", Healthy: true},
	}}
	share := &berthv1.Assignment{Tasks: []*berthv1.TaskGrant{{Devices: []*berthv1.DeviceGrant{{Kind: "gpu", Id: "g0", ShareMilli: 250}}}}}
	c.update(func(tx *state.Tx) {
		for _, n := range []*berthv1.Node{
			{Name: "n10", Pool: "shared", Meta: map[string]string{"rack": "r1"}},
			{Name: "n2", Pool: "shared", Meta: map[string]string{"rack": "r1"}},
			{Name: "n3", Pool: "shared", Taints: []*berthv1.Taint{{Key: berthv1.TaintDiskPressure}}},
			{Name: "n4", Pool: "private", OperatorPlace: &berthv1.NodePlace{Switch: "leaf1"}, Taints: []*berthv1.Taint{{Key: "dedicated"}}},
		} {
			n.Id, n.Status, n.Eligibility, n.Hardware = "id-"+n.GetName(), berthv1.Node_ready, berthv1.Node_eligible, gpus
			tx.PutNode(n)
		}
		for i, a := range []*berthv1.Alloc{
			{Namespace: "shop", NodeId: "id-n2", Assignment: share},
			{Namespace: "shop", NodeId: "id-n2", Assignment: share},
			{Namespace: "rival", NodeId: "id-n10", Assignment: &berthv1.Assignment{WholeNode: true}},
			{Namespace: "rival", NodeId: "id-n4", Assignment: share, Status: berthv1.Alloc_complete},
		} {
			a.Id, a.Job = fullID(fmt.Sprintf("aaaa%04d", i)), "train"
			tx.PutAlloc(a)
		}
		ref := securitykind.Limits.Ref("", "shop")
		tx.PutResource(&berthv1.Resource{Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: ref.GetName(),
			Spec: resource.Encode(&berthv1.Limits{NodePools: []string{"shared"}})})
	})
}

func TestGetTopology(t *testing.T) {
	c := newSecuredCluster(t)
	c.addGPUNodes()
	admin, member := c.token("admin"), c.ownerOf("shop")
	const ofMember = "n2 r1 1/3 [shop/train]; n10 r1 0/3 []; n3  2/3 [] idle unavailable"
	for _, tc := range []struct{ secret, query, want string }{
		{admin, "namespace=*", "n4 leaf1 2/3 [] idle; n2 r1 1/3 [shop/train]; n10 r1 0/3 [rival/train]; n3  2/3 [] idle unavailable"},
		{admin, "namespace=shop&node_pool=shared", ofMember},
		{member, "namespace=*", ofMember},
		{member, "namespace=shop", ofMember},
		{member, "namespace=shop&node_pool=private", ""},
	} {
		r, topology := c.rest(tc.secret, "GET", "/v1/topology?"+tc.query, ""), &berthv1.Topology{}
		r.contains(t, 200, "")
		noError(t, protojson.Unmarshal([]byte(r.body), topology))
		var got []string
		for _, n := range topology.GetNodes() {
			got = append(got, fmt.Sprintf("%s %s %d/%d %v", n.GetName(), n.GetPlace().GetSwitch(), n.GetFreeGpus(), n.GetGpus(), n.GetJobs())+
				map[bool]string{true: " idle"}[n.GetIdle()]+map[bool]string{false: " unavailable"}[n.GetAvailable()])
		}
		if got := strings.Join(got, "; "); got != tc.want {
			t.Errorf("%s:\ngot  %s\nwant %s", tc.query, got, tc.want)
		}
	}
	c.rest(member, "GET", "/v1/topology?namespace=rival", "").contains(t, 403, "")
	c.rest(member, "POST", "/v1/topology", `{"places": {"n2": {"switch": "mine"}}}`).contains(t, 403, "")
}

func TestSetNodePlaces(t *testing.T) {
	_, m := fleetForReservations(t)
	set := func(places string) response { return m.call(t, "POST", "/v1/topology", `{"places": {`+places+`}}`) }
	for _, step := range []struct {
		places  string
		changed float64
	}{
		{`"n1": {"switch": "a"}, "aaaa1": {"switch": "a", "zone": "z"}, "n3": {}`, 2},
		{`"n1": {"switch": "a"}`, 0},
		{`"n2": {}`, 1},
	} {
		if got := set(step.places).want(t, 200)["changed"]; got != step.changed {
			t.Errorf("%s changed %v nodes, want %v", step.places, got, step.changed)
		}
	}
	set(`"n1": {}, "n9": {}`).contains(t, 400, `no node is named "n9"`)
	set(`"n1": {}, "aaaa0": {}`).contains(t, 400, "the same node")
	set(`"n1": {}, "n2": {"spine": "a b"}`).contains(t, 400, "invalid spine of node n2")
	if view := m.store.View(); view.Node("aaaa0").DomainAt(berthv1.LevelSwitch) != "a" || view.Node("aaaa1").GetOperatorPlace() != nil {
		t.Errorf("n1 is %v, and n2 is %v", view.Node("aaaa0"), view.Node("aaaa1"))
	}
}
