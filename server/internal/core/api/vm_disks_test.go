package api

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/vm/vmkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

func TestVMDiskAddedBeforeItsNamesakeIsRecycled(t *testing.T) {
	c := newVMCluster(t)
	c.create("db", debianVM+`, "disks": [{"name": "data", "size_mib": 64}]`, "data")
	c.edit("db", `"remove_disks": ["data"]`, 200, "recycle bin")
	c.edit("db", `"add_disks": [{"name": "data", "size_mib": 64, "encrypted": true}]`, 400, "the encryption cannot change")
	c.edit("db", `"add_disks": [{"name": "data", "clone": "db.root"}]`, 400, "the initial content cannot change")
	c.edit("db", `"add_disks": [{"name": "data", "size_mib": 64}]`, 200, "returns with its data")
}

func TestVMEncryptsTheOtherDisksOfItsImage(t *testing.T) {
	c := newVMCluster(t)
	c.update(func(tx *state.Tx) {
		tx.PutImage(&berthv1.Image{
			Name: "appliance", Digest: "sha256:" + strings.Repeat("c", 64), Format: "qcow2", Arch: "amd64", VirtualSize: 1 << 30,
			ExtraDisks: []*berthv1.ImageDisk{{Name: "data", Image: "debian-13", VirtualSize: 3 << 30}},
		})
	})
	c.create("db", `"image": "appliance", "disks": [{"name": "root", "encrypted": true}]`, "data")
	if v := c.volume("db.data"); !v.GetSpec().GetEncrypted() {
		t.Errorf("the disk is not encrypted: %v", v)
	}
	c.edit("db", `"grow_disks": {"data": 4096}`, 200, "")
}

func TestVMDeletedWithUnfinishedDiskKeepsItsDefinition(t *testing.T) {
	c := newVMCluster(t)
	c.create("db", debianVM)
	root := c.volume("db.root")
	c.edit("db", `"add_disks": [{"name": "data", "size_mib": 64}]`, 200, "")
	c.until("the new volume", func() bool { return c.volume("db.data") != nil })
	c.call("shop", "DELETE", "resources/vm/db?namespace=shop", 200, "")
	c.update(func(tx *state.Tx) { tx.DeleteJob("shop", "db") })
	c.until("the deletion", func() bool { return c.view().Resource(vmkind.VM.Ref("shop", "db")) == nil })
	kept := &berthv1.Resource{}
	noError(t, proto.Unmarshal(c.volume(volumerules.BinName(root)).GetState().GetDeletedVm(), kept))
	if disks := vmkind.VMResolved(kept).GetDisks(); len(disks) != 1 || disks[0].GetRecycledId() != root.GetState().GetId() {
		t.Errorf("the kept definition must have only the root disk: %v", disks)
	}
}

func TestVMChangesDoNotWaitForADisk(t *testing.T) {
	c := newVMCluster(t)
	c.create("db", debianVM+`, "disks": [{"name": "old", "size_mib": 64}]`, "old")
	config := func() string {
		return protojson.Format(c.view().Job("shop", "db").GetGroups()[0].GetTasks()[0].GetConfig())
	}
	c.put("shop", "vm/db", debianVM+`, "iso": "installer", "tpm": true, "disks": [{"name": "stuck", "size_mib": 64}]`, 200, "")
	c.until("the ISO", func() bool { return strings.Contains(config(), "installer@") })
	for _, absent := range []string{"db.old", "db.stuck", "db._state", "tpm"} {
		if strings.Contains(config(), absent) {
			t.Errorf("the config has %s: %s", absent, config())
		}
	}
	c.finishVolumes("db.stuck", "db._state")
	c.until("the disks", func() bool { return strings.Contains(config(), "db.stuck") && strings.Contains(config(), "tpm") })
}

func TestVMWhoseCreationFailsLeavesNothing(t *testing.T) {
	c := newVMCluster(t)
	c.put("shop", "vm/db", debianVM, 200, "")
	c.finishVolumes("db.root")
	root := c.volume("db.root")
	c.put("shop", "vm/db", debianVM+`, "disks": [{"name": "data", "size_mib": 102400}]`, 200, "")
	c.update(func(tx *state.Tx) {
		tx.DeleteJob("shop", "db") // the controller may have seen the root disk
		full := proto.CloneOf(tx.Node("host-1"))
		full.Hardware.DiskMib = 10 << 10
		tx.PutNode(full)
	})
	c.until("the failure", func() bool { return c.info("db").GetState() == "failed" })
	if info := c.info("db"); !strings.Contains(info.GetReason(), "disk data: storage pool local on node h1 has") || !info.GetUpdating() {
		t.Errorf("after the failure: %v", info)
	}
	c.call("shop", "DELETE", "resources/vm/db?namespace=shop", 200, "")
	c.until("the purge", func() bool { return c.volume("db.root") == nil })
	if v := volumerules.Stored(c.view(), root); v != nil && v.GetStatus() != berthv1.Volume_deleting {
		t.Errorf("the root disk is kept: %v", v)
	}
}

func TestVMThatFailedWhileRunningKeepsItsDisks(t *testing.T) {
	c := newVMCluster(t)
	c.create("db", debianVM)
	root, a := c.volume("db.root"), proto.CloneOf(c.place("db", 0))
	a.Tasks[0].Condition = "panicked"
	c.update(func(tx *state.Tx) { tx.PutAlloc(a) })
	ref := vmkind.VM.Ref("shop", "db")
	c.until("the failure", func() bool {
		return resource.Details(c.view().Resource(ref), &berthv1.VMStatus{}).GetState() == "failed"
	})
	c.call("shop", "DELETE", "resources/vm/db?namespace=shop", 200, "")
	c.until("the purge of the job", func() bool { return c.view().Job("shop", "db").GetPurge() })
	c.update(func(tx *state.Tx) { tx.DeleteJob("shop", "db") })
	c.until("the deletion", func() bool { return c.view().Resource(ref) == nil })
	if v := volumerules.Stored(c.view(), root); !volumerules.Deleted(v) || v.GetStatus() != berthv1.Volume_ready {
		t.Errorf("the root disk must be in the recycle bin: %v", v)
	}
}
