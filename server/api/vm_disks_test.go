package api

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/state"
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
	c.until("the deletion", func() bool { return c.view().Resource(resource.VM.Ref("shop", "db")) == nil })
	kept := &berthv1.Resource{}
	noError(t, proto.Unmarshal(c.volume(volumerules.BinName(root)).GetState().GetDeletedVm(), kept))
	if disks := resource.VMResolved(kept).GetDisks(); len(disks) != 1 || disks[0].GetRecycledId() != root.GetState().GetId() {
		t.Errorf("the kept definition must have only the root disk: %v", disks)
	}
}
