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
