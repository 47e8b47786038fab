package api

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// The controller never runs, so the admitted VMs have no jobs. Two hosts of four cores survive with two VMs of two.
func TestVMsKeepTheFailureMargin(t *testing.T) {
	c := newVMCluster(t)
	c.tokens["admin"] = c.token("admin")
	c.put("admin", "storage_pool/shared", `"rbd": {"pool": "vms", "monitors": ["192.0.2.1"]}`, 200, "")
	host := c.view().Node("host-1")
	c.update(func(tx *state.Tx) {
		for i := range 2 {
			n := proto.CloneOf(host)
			n.Id, n.Name, n.MinPort, n.MaxPort = fmt.Sprint("host-", i+1), fmt.Sprint("h", i+1), 20000, 30000
			n.Drivers[0].Healthy, n.Drivers[0].Attributes = true, map[string]string{"guests": "amd64", "machines": "pc,q35"}
			n.Hardware.Cells = []*berthv1.Cell{{MemoryMib: 64 << 10, Cores: []string{"0", "1", "2", "3"}}}
			n.StoragePools = []*berthv1.NodePool{{Name: "shared"}}
			tx.PutNode(n)
		}
	})
	const vm, lacks = debianVM + `, "cpus": 2, "disks": [{"name": "root", "pool": "shared"}]`, "lacks the capacity to restart all work"
	c.put("admin", "node_pool/default", `"keep_failure_margin": true`, 200, "")
	c.put("shop", "vm/a", vm, 200, "")
	c.put("shop", "vm/b", vm, 200, "")
	c.put("shop", "vm/c", vm, 429, lacks)
	c.put("shop", "vm/c", vm+`, "power": "stopped"`, 200, "")
	c.edit("a", `"cpus": 3`, 429, lacks)
	c.put("admin", "node_pool/default", `"keep_failure_margin": false`, 200, "")
	c.edit("a", `"cpus": 4`, 200, lacks)
	c.put("admin", "node_pool/default", `"keep_failure_margin": true`, 200, "")
	c.edit("a", `"cpus": 3`, 200, "")
}
