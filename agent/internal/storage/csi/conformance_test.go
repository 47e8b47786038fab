package csi_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/berthd/berth/agent/internal/storage/csi"
	"github.com/berthd/berth/agent/internal/storage/storagetest"
	"github.com/berthd/berth/internal/storage/csidir"
	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestMain(m *testing.M) {
	csi.InheritPlugin()
	storagetest.Main()
	os.Exit(m.Run())
}

// The suite's snapshot case needs a revert, which CSI lacks. TestBackup covers snapshots.
func TestConformance(t *testing.T) {
	suite.Full(t)
	storagetest.Run(t, storagetest.Pool{Access: csi.StartPool(t), OnlyThin: true}, suite.Full)
}

// The servers learn the plugin's ID of the node that has a volume.
func TestNodeIsReported(t *testing.T) {
	pool, servers := csi.StartPool(t), &storagetest.Servers{}
	node, v := storagetest.NewNode(t, servers, nil), servers.Volume(pool, &berthv1.VolumeSpec{SizeMib: 4, Content: "disk"})
	node.Do(berthv1.VolumeOrder_create, v, "")
	node.Use(storagetest.Claim("a", v))
	if got := servers.Clients("a"); len(got) != 1 || got[0] != "node" {
		t.Errorf("the clients are %q", got)
	}
	node.Release("a")
	node.Do(berthv1.VolumeOrder_destroy, v, "")
}

// A node that is admitted second can attach a volume first, and keeps it until it is no longer admitted.
func TestVolumeOfALiveNode(t *testing.T) {
	pool, servers := csi.StartPool(t), &storagetest.Servers{}
	node, v := storagetest.NewNode(t, servers, nil), servers.Volume(pool, &berthv1.VolumeSpec{SizeMib: 4, Content: "disk"})
	node.Do(berthv1.VolumeOrder_create, v, "")
	state, claim := v.GetVolume().GetState(), storagetest.Claim("a", v)
	state.Handle[csidir.NodeKey], claim.Access = "other", berthv1.AccessReadOnly
	csi.PublishOn(t, "other", state.GetHandle())
	servers.AfterOpen = func() { state.Writers = []*berthv1.VolumeWriter{{NodeId: "other", AllocId: "b", ReadOnly: true}} }
	if _, err := node.Open(t.Context(), claim); err == nil || !strings.Contains(err.Error(), "published on other") {
		t.Errorf("while the other node is admitted: %v", err)
	}
	servers.AfterOpen, state.Writers = nil, nil
	node.Use(claim)
	node.Release("a")
	node.Do(berthv1.VolumeOrder_destroy, v, "")
}

// A mounted filesystem is backed up from a snapshot, and restored in another pool.
func TestBackup(t *testing.T) {
	suite.Full(t)
	if _, err := exec.LookPath("restic"); err != nil {
		t.Skip("needs restic")
	}
	t.Run("Publishing", func(t *testing.T) { testBackup(t, csi.StartPool(t)) })
	t.Run("Ceph", func(t *testing.T) { testBackup(t, csi.StartCephPool(t)) })
}

func testBackup(t *testing.T, pool *berthv1.PoolAccess) {
	servers := &storagetest.Servers{}
	node, target := storagetest.NewNode(t, servers, nil), &berthv1.BackupTarget{Location: t.TempDir()}
	order := func(action berthv1.VolumeOrder_Action, v *berthv1.VolumeAccess) {
		node.Order(&berthv1.VolumeOrder{Action: action, Access: v, BackupTarget: target, BackupCredentials: map[string]string{"password": "p"}})
	}
	v := servers.Volume(pool, &berthv1.VolumeSpec{SizeMib: 32})
	order(berthv1.VolumeOrder_create, v)
	if err := os.WriteFile(node.Use(storagetest.Claim("a", v)).Dir+"/file", []byte("not synced"), 0o600); err != nil {
		t.Fatal(err)
	}
	order(berthv1.VolumeOrder_backup, v)
	node.Do(berthv1.VolumeOrder_snapshot, v, "v1.0") // destroyed with the volume
	if err := node.ReadSnapshot(t.Context(), v, "v1.0", func(dir string) error { _, err := os.Stat(dir + "/file"); return err }); err != nil {
		t.Error(err)
	}
	node.Release("a")
	order(berthv1.VolumeOrder_destroy, v)
	order(berthv1.VolumeOrder_verify_backup, v)

	restored := servers.Volume(&berthv1.PoolAccess{Name: "local"}, &berthv1.VolumeSpec{Restore: v.GetVolume().GetName()})
	order(berthv1.VolumeOrder_create, restored)
	if text, err := os.ReadFile(node.Use(storagetest.Claim("b", restored)).Dir + "/file"); string(text) != "not synced" {
		t.Errorf("restored %q: %v", text, err)
	}
}

func TestShared(t *testing.T) {
	storagetest.RunShared(t, storagetest.Pool{Access: csi.StartCephPool(t)}, suite.Full)
}
