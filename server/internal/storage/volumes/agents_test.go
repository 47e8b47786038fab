package volumes

import (
	"testing"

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
