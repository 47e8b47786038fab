package api

import (
	"fmt"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestMachineAttachments(t *testing.T) {
	c := newNetworkCluster(t)
	physical := func(block string) string {
		return `"subnets": ["10.1.0.0/24"], "physical": {"name": "dc", ` + block + `}`
	}
	c.put("operator", "ovn/default", ``, 200, "")
	c.put("operator", "network/overlay", `"subnets": ["10.1.0.0/24"]`, 200, "")
	c.put("operator", "network/trunk", physical(`"trunk": true`), 200, "")
	c.put("operator", "network/rack", physical(`"vlan": 200`), 200, "")
	c.update(func(tx *state.Tx) {
		tx.PutImage(&berthv1.Image{Name: "debian", Digest: "sha256:" + strings.Repeat("1", 64), Format: "raw", Arch: "amd64"})
	})
	run := func(network string) response {
		return c.rest(c.tokens["operator"], "POST", "/v1/jobs", fmt.Sprintf(`{"job": {"name": "db", "namespace": "shop", "groups": [{"name": "g",
			"network": {"attachments": [{"network": %q}]}, "tasks": [{"name": "os", "driver": "metal", "config": {"image": "debian"}}]}]}}`, network))
	}
	run("overlay").contains(t, 400, "a bare-metal machine cannot join")
	run("trunk").contains(t, 400, "a bare-metal machine cannot join")
	run("rack").contains(t, 200, "")
	c.put("operator", "network/rack", physical(`"vlan": 201`), 200, "")
	c.update(func(tx *state.Tx) {
		tx.PutNode(&berthv1.Node{Id: "m", Name: "m1", Attributes: map[string]string{berthv1.MachineAttribute: "m"}})
		tx.PutAlloc(&berthv1.Alloc{
			Id: "00000000-0000-4000-8000-000000000000", Namespace: "shop", Job: "db", JobVersion: 1, Group: "g", NodeId: "m",
			Assignment: &berthv1.Assignment{Attachments: []*berthv1.AttachmentGrant{{Network: "rack", Port: "p", Mac: "0a:00:00:00:00:01", Addresses: []string{"10.1.0.3/24"}}}},
		})
	})
	c.put("operator", "network/rack", physical(`"vlan": 202`), 409, "while machine m1 is on it")
	c.put("operator", "network/rack", physical(`"vlan": 201`)+`, "mtu": 9000`, 200, "")
}
