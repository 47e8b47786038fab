package csi_test

import (
	"os"
	"os/exec"
	"testing"

	"github.com/berthd/berth/agent/internal/storage/csi"
	"github.com/berthd/berth/agent/internal/storage/storagetest"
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

// A mounted filesystem is backed up from a snapshot, and restored in another pool.
func TestBackup(t *testing.T) {
	suite.Full(t)
	if _, err := exec.LookPath("restic"); err != nil {
		t.Skip("needs restic")
	}
	pool, servers := csi.StartPool(t), &storagetest.Servers{}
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
	node.Release("a")
	order(berthv1.VolumeOrder_destroy, v)
	order(berthv1.VolumeOrder_verify_backup, v)

	restored := servers.Volume(&berthv1.PoolAccess{Name: "local"}, &berthv1.VolumeSpec{Restore: v.GetVolume().GetName()})
	order(berthv1.VolumeOrder_create, restored)
	if text, err := os.ReadFile(node.Use(storagetest.Claim("b", restored)).Dir + "/file"); string(text) != "not synced" {
		t.Errorf("restored %q: %v", text, err)
	}
}
