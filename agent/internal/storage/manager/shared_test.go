package manager_test

import (
	"os"
	"testing"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/storagetest"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestShared(t *testing.T) {
	storagetest.RunShared(t, storagetest.Pool{Access: filesystemPool("mounted", markedDir(t)), Snapshots: true, Lists: true}, suite.Full)

	servers := &storagetest.Servers{}
	v := servers.Volume(localPool(t.TempDir()), &berthv1.VolumeSpec{SizeMib: 8, Shared: true})
	_, err := storagetest.NewNode(t, servers, nil).Serve(t.Context(), &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_create, Access: v}, nil)
	wantError(t, err, problem.Unsupported, "cannot hold shared volumes")
}

func TestSharedOnCephFuse(t *testing.T) {
	if !enter(t, "ceph", "ceph-osd", "ceph-mds", "ceph-fuse") {
		return
	}
	ceph, dir := startCeph(t), t.TempDir()
	key, err := ceph.StartFilesystem(t.Context(), "files")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = storage.DetachMounts(dir) }) // ceph-fuse has been stopped by then
	serve(t, "ceph-fuse", "/proc/self/mountinfo", dir, "ceph-fuse", "-f", "-c", ceph.Conf, "--id", "files", "--key", key, dir)
	if err := os.WriteFile(dir+"/berth-storage.json", []byte(`{"name": "shared"}`), 0o644); err != nil {
		t.Fatal(err)
	}
	storagetest.RunShared(t, storagetest.Pool{Access: filesystemPool("mounted", dir), Snapshots: true, Lists: true, Quotas: true}, suite.Full)
}
