package manager_test

import (
	"bytes"
	"crypto/rand"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/storagetest"
	"github.com/berthd/berth/internal/testkit/cephtest"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// refuseFUSE imitates the QEMU of RHEL.
func refuseFUSE(t *testing.T) {
	program, err := exec.LookPath("qemu-storage-daemon")
	if err != nil {
		t.Skipf("volumes need root and their programs: %v", err)
	}
	dir := t.TempDir()
	script := "#!/bin/sh\ncase \"$*\" in *type=fuse* | *'\"fuse\"'*) echo \"Parameter 'type' does not accept value 'fuse'\" >&2; exit 1;; esac\nexec " + program + " \"$@\"\n"
	if err := os.WriteFile(filepath.Join(dir, "qemu-storage-daemon"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
}

func TestLocalWithoutFUSEExport(t *testing.T) {
	suite.Full(t)
	refuseFUSE(t)
	storagetest.Run(t, storagetest.Pool{Access: localPool(t.TempDir()), Snapshots: true, Lists: true, Qcow2: true, NoFUSEExport: true}, suite.Full)
}

func TestRBDWithoutFUSEExport(t *testing.T) {
	suite.Full(t)
	access := cephtest.Start(t).Access("fast")
	access.Spec.Rbd.Client = "userspace"
	refuseFUSE(t)
	storagetest.Run(t, storagetest.Pool{Access: access, Snapshots: true, Lists: true, Fences: true, NoFUSEExport: true}, suite.Full)
}

// A filesystem with a limit is written, read from a snapshot and grown.
func TestNBDExport(t *testing.T) {
	refuseFUSE(t)
	servers := &storagetest.Servers{}
	n := storagetest.NewNode(t, servers, nil)
	v := servers.Volume(localPool(t.TempDir()), &berthv1.VolumeSpec{SizeMib: 32, Iops: 100000})
	n.Do(berthv1.VolumeOrder_create, v, "")
	data := bytes.Repeat([]byte(rand.Text()), 100000)
	dir := n.Use(storagetest.Claim("a", v)).Dir
	if err := os.WriteFile(dir+"/file", data, 0o600); err != nil {
		t.Fatal(err)
	}
	if m := storage.MountAt(filepath.Join(dir, "../export")); m == nil || m.FSType != "fuse.berth" {
		t.Fatalf("the export is %+v", m)
	}
	check := func(dir string) error {
		if got, err := os.ReadFile(dir + "/file"); !bytes.Equal(got, data) {
			return errors.Join(err, errors.New("the file has changed"))
		}
		return nil
	}
	n.Restart()
	if err := n.ReadSnapshot(t.Context(), v, "", check); err != nil {
		t.Error(err)
	}

	v.Volume.Spec.SizeMib = 128
	_, err := n.Serve(t.Context(), &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_update, Access: v}, nil)
	wantError(t, err, problem.Unavailable, "no FUSE export")
	n.Release("a")
	dir = n.Use(storagetest.Claim("b", v)).Dir
	n.Do(berthv1.VolumeOrder_update, v, "")
	var st syscall.Statfs_t
	if err := errors.Join(check(dir), syscall.Statfs(dir, &st)); err != nil || int64(st.Blocks)*st.Bsize < 100<<20 {
		t.Errorf("the filesystem has %d blocks: %v", st.Blocks, err)
	}
}
