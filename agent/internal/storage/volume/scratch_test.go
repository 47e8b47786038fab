package volume

import (
	"os"
	"testing"

	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestScratch(t *testing.T) {
	m, first, second := newManager(t, nil), t.TempDir(), t.TempDir()
	mount := func(allocDir, name string) (string, error) {
		task := mounting("a", "host", "")
		task.Group.Volumes, task.Resolved = nil, &drivers.Task{Dirs: drivers.Dirs{Alloc: allocDir}}
		task.Spec.VolumeMounts = []*berthv1.VolumeMount{{Scratch: name, Destination: "/tmp"}}
		result, err := m.Setup(t.Context(), task)
		if err != nil {
			return "", err
		}
		return result.Mounts[0].Source, nil
	}
	dir, err := mount(first, "work")
	if info, _ := os.Stat(dir); err != nil || info.Mode().Perm() != 0o777 {
		t.Fatalf("new directory: %v, %v", info, err)
	}
	os.WriteFile(dir+"/file", nil, 0o644)
	for _, tc := range []struct {
		allocDir, name string
		files          int
	}{{first, "work", 1}, {first, "other", 0}, {second, "work", 0}} {
		dir, err := mount(tc.allocDir, tc.name)
		if files, _ := os.ReadDir(dir); err != nil || len(files) != tc.files {
			t.Errorf("%+v: %v, %v", tc, files, err)
		}
	}
	if _, err := mount(first, "../logs"); err == nil {
		t.Error("mounted a directory outside the scratch directories")
	}
}
