package lun_test

import (
	"os"
	"testing"

	"github.com/berthd/berth/agent/internal/storage/lun"
	"github.com/berthd/berth/agent/internal/storage/storagetest"
	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestMain(m *testing.M) {
	lun.InheritArray()
	storagetest.Main()
	os.Exit(m.Run())
}

func TestConformance(t *testing.T) {
	suite.Full(t)
	spec := &berthv1.StoragePool{Lun: &berthv1.LUNPool{Wwids: lun.SimulateArray(t, 512, 512, 512, 512, 512)}}
	storagetest.Run(t, storagetest.Pool{Access: &berthv1.PoolAccess{Name: "san", Spec: spec}, Snapshots: true, Lists: true}, suite.Full)
}

// The smallest LUN fits the volume's oldest snapshot, but not the volume.
func TestMoveWithSnapshots(t *testing.T) {
	pool := func(t *testing.T, sizesMiB ...int64) storagetest.Pool {
		spec := &berthv1.StoragePool{Lun: &berthv1.LUNPool{Wwids: lun.SimulateUsedArray(t, sizesMiB...)}}
		return storagetest.Pool{Access: &berthv1.PoolAccess{Name: "san", Spec: spec}}
	}
	t.Run("enough LUNs", func(t *testing.T) { storagetest.Replay(t, pool(t, 9, 16, 16)) })
	t.Run("none for the volume", func(t *testing.T) { storagetest.ReplayRefused(t, pool(t, 9, 9, 9), "no free LUN has 11 MiB") })
	t.Run("none for a snapshot", func(t *testing.T) { storagetest.ReplayRefused(t, pool(t, 9, 16), "needs a free LUN") })
}
