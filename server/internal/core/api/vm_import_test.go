package api

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func (c vmCluster) importVM(name, fields string, status int, want string) {
	c.t.Helper()
	c.rest(c.tokens["shop"], "POST", "/v1/vms/"+name+"/import", `{"namespace": "shop", `+fields+`}`).contains(c.t, status, want)
}

func importOf(fingerprint, network string) string {
	return fmt.Sprintf(`"origin": {"format": "ova", "location": "erp.ova", "fingerprint": %q}, "spec": {"cpus": 2, "memory_mib": 512, "uuid": "564d1c2a-7b3e-4f60-9a81-0c5d2e7f4b19",
		"disks": [{"name": "root", "size_mib": 30, "bus": "sata"}, {"name": "disk2", "size_mib": 10, "boot_order": 1}], "networks": [{"name": "lan", "model": "e1000e", %s}]}`, fingerprint, network)
}

func TestVMImport(t *testing.T) {
	const addresses = `"mac": "00:50:56:00:00:01", "addresses": ["10.20.0.15"]`
	c := newVMCluster(t)
	c.put("operator", "ovn/default", ``, 200, "")
	c.put("shop", "network/lan", `"subnets": ["10.20.0.0/24"]`, 200, "")
	c.importVM("erp", `"dry_run": true, `+importOf("1", addresses), 200, "disk2")
	c.importVM("erp", importOf("1", `"addresses": ["10.30.0.15"]`), 400, "10.30.0.15")
	c.importVM("erp", strings.Replace(importOf("1", addresses), `"bus": "sata"`, `"clone": "other"`, 1), 400, "no other content")
	c.call("shop", "GET", "vms/erp?namespace=shop", 404, "")

	c.importVM("erp", importOf("1", addresses), 200, "root")
	c.finishVolumes("erp.root")
	c.until("the other volume", func() bool { return c.volume("erp.disk2") != nil })
	if info := c.info("erp"); info.GetState() != berthv1.VMImporting || !strings.HasPrefix(info.GetReason(), "75% copied; waiting") || info.GetOrigin().GetLocation() != "erp.ova" || info.GetOrigin().GetFingerprint() != "1" {
		t.Fatalf("the VM is %v", info)
	}
	resumed := &berthv1.ImportVMResponse{}
	noError(t, protojson.Unmarshal([]byte(c.rest(c.tokens["shop"], "POST", "/v1/vms/erp/import", `{"namespace": "shop", `+importOf("1", addresses)+`}`).body), resumed))
	if !resumed.GetResumed() || !slices.Equal(resumed.GetPendingDisks(), []string{"disk2"}) {
		t.Fatalf("resumed: %v", resumed)
	}
	c.importVM("erp", importOf("2", addresses), 409, "its source has changed")
	c.importVM("twin", importOf("1", `"mac": "00:50:56:00:00:01"`), 409, "in use by VM erp")
	c.importVM("twin", importOf("1", `"addresses": ["10.20.0.15"]`), 409, "in use by VM erp")

	// A change keeps the disk's upload, and the hardware that the guest knows.
	c.edit("erp", `"cpus": 3, "set_networks": [{"name": "lan"}]`, 200, "")
	if state := c.info("erp").GetState(); state != berthv1.VMImporting {
		t.Fatalf("after a change, the VM is %s", state)
	}
	c.finishVolumes("erp.disk2")
	c.until("the job", func() bool { return c.view().Job("shop", "erp") != nil })
	job := protojson.Format(c.view().Job("shop", "erp"))
	for _, want := range []string{"564d1c2a", "00:50:56:00:00:01", "10.20.0.15", "e1000e", "boot_order"} {
		if !strings.Contains(job, want) || strings.Contains(job, "cloud_init") {
			t.Errorf("the job lacks %s, or has a cloud-init seed: %s", want, job)
		}
	}
	c.importVM("erp", importOf("1", addresses), 409, "already exists")
}

// importWithNATs returns a VM with two NAT interfaces.
func importWithNATs(disconnected bool) string {
	return fmt.Sprintf(`"origin": {"fingerprint": "1"}, "spec": {"cpus": 3, "memory_mib": 512, "disks": [{"name": "root", "size_mib": 30}], "nats": [
		{"name": "net0", "mac": "00:50:56:00:00:01", "disconnected": true}, {"name": "net1", "mac": "00:50:56:00:00:02", "model": "e1000e", "disconnected": %t}]}`, disconnected)
}

func TestVMImportChecksTheNodes(t *testing.T) {
	c := newVMCluster(t)
	changeHost := func(change func(*berthv1.Node)) {
		n := proto.CloneOf(c.view().Node("host-1"))
		change(n)
		c.update(func(tx *state.Tx) { tx.PutNode(n) })
	}
	changeHost(func(n *berthv1.Node) { n.Hardware.Cells = []*berthv1.Cell{{MemoryMib: 256, Cores: []string{"0,1"}}} })
	c.importVM("erp", importWithNATs(false), 409, "the largest node has 256 MiB")
	c.importVM("erp", `"stopped": true, "dry_run": true, `+importWithNATs(false), 200, "the largest node has 2 threads")
}

func TestNetworkReplacesNATs(t *testing.T) {
	c := newVMCluster(t)
	c.put("operator", "ovn/default", ``, 200, "")
	c.put("shop", "network/lan", `"subnets": ["10.20.0.0/24"]`, 200, "")
	c.importVM("erp", importWithNATs(false), 200, "root")
	c.edit("erp", `"dry_run": true, "set_networks": [{"name": "lan"}]`, 200, "NAT interface net1 (MAC address 00:50:56:00:00:02) is removed")
	c.edit("erp", `"set_networks": [{"name": "lan", "mac": "00:50:56:00:00:02"}]`, 200, "NAT interface net0 ")
	c.call("shop", "GET", "resources/vm/erp?namespace=shop", 200, "e1000e")
}

func TestRehearsalsInAProject(t *testing.T) {
	const rehearsal = `"rehearsal": true, `
	c := newFullProject(t)
	c.importVM("online", importWithNATs(false), 403, "outside its network")
	c.importVM("offline", importWithNATs(true), 200, "root")
	c.importVM("trial", rehearsal+importWithNATs(false), 200, "root")
	c.finishVolumes("trial.root")
	c.until("the job", func() bool { return c.view().Job("shop", "trial") != nil })

	c.put("shop", "network/lan", `"subnets": ["10.20.0.0/24"]`, 200, "")
	c.importVM("first", rehearsal+importOf("1", `"mac": "00:50:56:00:00:03"`), 200, "root")
	second := rehearsal + `"dry_run": true, ` + importOf("1", `"mac": "00:50:56:00:00:04"`)
	c.importVM("second", second, 200, "root")
	c.submit("shop", "web", `"network": {"attachments": [{"network": "lan"}]},`, 200, "")
	c.importVM("second", second, 409, "which job web uses")
	c.importVM("real", importOf("1", `"mac": "00:50:56:00:00:05"`), 200, "root")
	c.importVM("second", second, 409, "which VM real uses")
}
