package manager_test

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/directory"
	"github.com/berthd/berth/agent/internal/storage/manager"
	"github.com/berthd/berth/agent/internal/storage/storagetest"
	"github.com/berthd/berth/drivers/lease"
	sharedstorage "github.com/berthd/berth/drivers/storage"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func instanceVolume(shared ...*berthv1.SharedDirectory) *berthv1.VolumeAccess {
	v := (&storagetest.Servers{}).Volume(&berthv1.PoolAccess{Name: "local"}, &berthv1.VolumeSpec{})
	v.Volume.State.Directory, v.Volume.State.Instance = true, &berthv1.InstanceVolume{Shared: shared}
	return v
}

func TestLentVolumeIsNeitherSentNorDestroyed(t *testing.T) {
	n, v := storagetest.NewNode(t, &storagetest.Servers{}, nil), instanceVolume()
	b, img, data := directory.New(n.Dir, slog.New(slog.DiscardHandler)), storage.Image{ID: v.GetVolume().GetState().GetId()}, filepath.Join(n.Dir, "data")
	n.Do(berthv1.VolumeOrder_create, v, "")
	if err := errors.Join(b.Lend(img, data), os.Mkdir(data+"/t-machine", 0o700), os.WriteFile(data+"/t-machine/root.qcow2", nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(data); err != nil || info.Mode().Perm() != 0o777 {
		t.Errorf("tasks of other users cannot write to %v: %v", info, err)
	}
	actions := []berthv1.VolumeOrder_Action{berthv1.VolumeOrder_send, berthv1.VolumeOrder_destroy}
	for _, action := range actions {
		_, err := n.Serve(t.Context(), &berthv1.VolumeOrder{Action: action, Access: v}, &recording{})
		wantError(t, err, problem.Unavailable, "has not stopped yet")
	}
	if disks := n.Do(berthv1.VolumeOrder_inspect, v, "").GetDisks(); len(disks) != 1 || disks[0].GetTask() != "t" || disks[0].GetName() != "root" {
		t.Errorf("the volume has the disks %v", disks)
	}
	if err := b.Reclaim(img, data); err != nil {
		t.Fatal(err)
	}
	for _, action := range actions {
		if _, err := n.Serve(t.Context(), &berthv1.VolumeOrder{Action: action, Access: v}, &recording{}); err != nil {
			t.Errorf("%s after the loan: %v", action, err)
		}
	}
}

func TestDestroyShared(t *testing.T) {
	for name, c := range map[string]struct {
		storage, path, holder, mark string
		kept, refused               bool
	}{
		"named by its ID":     {storage: "fast", path: "a/t", mark: "fast"},
		"its holder was last": {storage: "fast", path: "a/t", holder: "last", mark: "fast"},
		"used since":          {storage: "fast", path: "a/t", holder: "earlier", mark: "fast", kept: true},
		"already destroyed":   {storage: "fast", path: "a/gone", mark: "fast", kept: true},
		"other filesystem":    {storage: "fast", path: "a/t", mark: "slow", kept: true, refused: true},
		"unknown storage":     {storage: "slow", path: "a/t", mark: "slow", kept: true, refused: true},
		"outside the storage": {storage: "fast", path: "../root/a/t", mark: "fast", kept: true, refused: true},
	} {
		root := filepath.Join(t.TempDir(), "root")
		dir := filepath.Join(root, "a/t")
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		_, err := lease.Take(t.Context(), dir, lease.Holder{ID: "last/t", Term: lease.DefaultTerm}, "", nil)
		if err := errors.Join(err, lease.GiveBack(dir, "last/t"), os.WriteFile(filepath.Join(root, sharedstorage.MarkFile), []byte(`{"name":"`+c.mark+`"}`), 0o600)); err != nil {
			t.Fatal(err)
		}
		m := manager.New(manager.Config{DataDir: t.TempDir(), RunDir: t.TempDir(), Storage: map[string]string{"fast": root}, OnChange: func() {}, Log: slog.New(slog.DiscardHandler)})
		v := instanceVolume(&berthv1.SharedDirectory{Storage: c.storage, Path: c.path, Holder: c.holder})
		_, err = m.Serve(t.Context(), &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_destroy_shared, Access: v}, nil)
		if _, missing := os.Stat(dir); (missing == nil) != c.kept || (err != nil) != c.refused {
			t.Errorf("%s: kept %t: %v", name, missing == nil, err)
		}
	}
}
