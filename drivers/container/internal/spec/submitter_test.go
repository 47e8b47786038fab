package spec

import (
	"os"
	"path/filepath"
	"testing"

	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/workload/slurm/stepd"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestTmpfsModeSparesSharedDirectories(t *testing.T) {
	root := t.TempDir()
	private := filepath.Join(root, "home", "bob")
	if err := os.MkdirAll(private, 0o700); err != nil {
		t.Fatal(err)
	}
	b := &Builder{
		Config: &berthv1.ContainerConfig{Tmpfs: []*berthv1.ContainerTmpfs{{Path: "/home/bob", Mode: "777"}}},
		task:   &drivers.Task{Mounts: []drivers.Mount{{Destination: stepd.Chdir}, {Source: "/home", Destination: "/home"}}},
	}
	if err := b.SetTmpfsModes(root); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(private); err != nil {
		t.Fatal(err)
	} else if info.Mode().Perm() != 0o700 {
		t.Errorf("another user's directory has the mode %v", info.Mode())
	}
}

func TestSharedDirectoriesAreMountedLast(t *testing.T) {
	b := &Builder{
		Spec: &specs.Spec{Process: &specs.Process{}, Mounts: []specs.Mount{{Source: "/home", Destination: "/home"}, {Source: "/volume", Destination: "/home/bob/x"}}},
		task: &drivers.Task{Mounts: []drivers.Mount{
			{Source: "/volume", Destination: stepd.Chdir}, {Source: "/volume", Destination: "/home/bob/x"},
			{Source: "/usr/bin/berth", Destination: stepd.Chdir}, {Source: "/home", Destination: "/home"},
		}},
	}
	b.confine()
	if last := b.Spec.Mounts[1].Destination; last != "/home" {
		t.Errorf("the last mount is %s", last)
	}
}

func TestMountPointsCannotLeadIntoSharedDirectories(t *testing.T) {
	source := t.TempDir()
	for _, c := range []struct {
		link    string // a symlink of the image
		volumes []string
		refused bool
	}{
		{"/lib", []string{"/data", "/mnt/other", "/dev/shm"}, false},
		{"/mnt", nil, true},
		{"/dev", nil, true},
		{"/alias", []string{"/alias/v"}, true},
		{"/lib", []string{"/mnt"}, true},
		{"/lib", []string{"/data", "/data/link/mnt"}, true},
		{"/lib", []string{"/dev/dri"}, true},
	} {
		root := t.TempDir()
		if err := os.Symlink("/home/bob", root+c.link); err != nil {
			t.Fatal(err)
		}
		b := &Builder{Spec: &specs.Spec{}, task: &drivers.Task{}}
		for _, point := range append(c.volumes, stepd.Chdir, "/home", "/home/projects", "/mnt/shared") {
			b.task.Mounts = append(b.task.Mounts, drivers.Mount{Source: source, Destination: point})
			b.mount("bind", source, point)
		}
		if err := b.CheckMountPoints(root); (err != nil) != c.refused {
			t.Errorf("symlink %s, volumes %v: %v", c.link, c.volumes, err)
		}
	}
}
