package manager_test

import (
	"testing"

	"github.com/berthd/berth/agent/internal/storage/manager"
	"github.com/berthd/berth/agent/internal/storage/storagetest"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A restored cluster snapshot undoes a rename while an allocation still uses the newer name.
func TestRenamedVolumeHasOneWriter(t *testing.T) {
	const single, shared, reader = berthv1.AccessSingleWriter, berthv1.AccessShared, berthv1.AccessReadOnly
	servers, pool, spec := &storagetest.Servers{}, localPool(t.TempDir()), &berthv1.VolumeSpec{SizeMib: 8, Content: "disk"}
	n := storagetest.NewNode(t, servers, nil)
	original, renamed := servers.Volume(pool, spec), servers.Volume(pool, spec)
	n.Do(berthv1.VolumeOrder_create, original, "")
	renamed.Volume.State = original.GetVolume().GetState()
	for _, c := range []struct {
		held, wanted string
		waits        bool
	}{
		{single, single, true},
		{single, shared, true},
		{shared, single, true},
		{shared, shared, false},
		{single, reader, false},
		{reader, single, false},
	} {
		n.Use(manager.Claim{Alloc: "forgotten", Name: renamed.GetVolume().GetName(), Access: c.held})
		claim := manager.Claim{Alloc: "restored", Name: original.GetVolume().GetName(), Access: c.wanted}
		if c.waits {
			_, err := n.Open(t.Context(), claim)
			wantError(t, err, problem.Unavailable, "waiting for allocation forgotten")
			n.Release("forgotten")
		}
		n.Use(claim)
		n.Release("forgotten")
		n.Release("restored")
	}
}

// A restored cluster snapshot gives a disk to another allocation before a VM has unplugged it.
func TestDiskHasOneWriterUntilUnplugged(t *testing.T) {
	servers := &storagetest.Servers{}
	n, v := storagetest.NewNode(t, servers, nil), servers.Volume(localPool(t.TempDir()), &berthv1.VolumeSpec{SizeMib: 8, Content: "disk"})
	n.Do(berthv1.VolumeOrder_create, v, "")
	n.Use(storagetest.Claim("vm", v))
	_, err := n.Open(t.Context(), storagetest.Claim("restored", v))
	wantError(t, err, problem.Unavailable, "waiting for allocation vm")
	if err := n.CloseDetached(t.Context(), "vm", nil); err != nil {
		t.Fatal(err)
	}
	n.Use(storagetest.Claim("restored", v))
	n.Release("restored")
}
