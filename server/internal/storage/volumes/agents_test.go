package volumes

import (
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/storage/csidir"
	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// The successor of a dead node needs its ID to unpublish the volume.
func TestCSINodeOutlivesItsWriter(t *testing.T) {
	f := newFailover()
	volume := func() *berthv1.Volume { return volumerules.Find(f.store.View(), "default", "data") }
	v := copyOf(volume(), nil)
	v.Status, v.State.Handle = berthv1.Volume_ready, map[string]string{"volume_id": "v"}
	f.write(func(tx *state.Tx) {
		tx.PutVolume(v)
		tx.PutResource(&berthv1.Resource{Kind: storagekind.StoragePool.Name, Name: "fast", Spec: resource.Encode(&berthv1.StoragePool{Csi: &berthv1.CSIPool{Plugin: "a/b"}})})
	})
	if _, err := f.OpenVolume(t.Context(), &berthv1.OpenVolumeRequest{NodeId: "n1", AllocId: f.writer, Name: "data", Clients: []string{"i-1"}}); err != nil {
		t.Fatal(err)
	}
	if err := f.dropWriter(t.Context(), volume(), volumerules.WriterOf(volume(), f.writer)); err != nil {
		t.Fatal(err)
	}
	access, err := f.OpenVolume(t.Context(), &berthv1.OpenVolumeRequest{NodeId: "n2", AllocId: f.next, Name: "data"})
	if x := access.GetVolume().GetState(); err != nil || x.GetHandle()[csidir.NodeKey] != "i-1" || len(x.GetWriters()) != 1 {
		t.Errorf("the successor gets %v: %v", x, err)
	}
}

// An agent of the last release would report a qcow2 disk in a shared pool as missing.
func TestSharedQcow2WaitsForAllAgents(t *testing.T) {
	for _, c := range []struct {
		spec  *berthv1.StoragePool
		level uint32
		want  bool
	}{
		{&berthv1.StoragePool{Filesystem: &berthv1.FilesystemPool{Type: "nfs"}}, 4, false},
		{&berthv1.StoragePool{Filesystem: &berthv1.FilesystemPool{Type: "nfs"}}, 5, true},
		{&berthv1.StoragePool{Local: &berthv1.LocalPool{Path: "/disks"}}, 4, true},
	} {
		store := state.New()
		store.Update(1, time.Now(), func(tx *state.Tx) {
			tx.SetFeatureLevel(5)
			tx.PutResource(&berthv1.Resource{Kind: storagekind.StoragePool.Name, Name: "disks", Spec: resource.Encode(c.spec)})
			tx.PutNode(&berthv1.Node{Id: "n", FeatureLevel: c.level, StoragePools: []*berthv1.NodePool{{Name: "local"}}})
		})
		if got := allowsQcow2(store.View(), &berthv1.Volume{State: &berthv1.VolumeState{Pool: "disks", SizeMib: 1024}}); got != c.want {
			t.Errorf("%v with an agent of level %d: got %t", c.spec, c.level, got)
		}
	}
}
