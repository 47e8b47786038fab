package berthv1

import (
	"testing"

	"google.golang.org/protobuf/types/known/structpb"
)

func TestMachineClone(t *testing.T) {
	config, err := structpb.NewStruct(map[string]any{
		"image": "debian-12", "checksum": "sha256:1", "cloud_init": map[string]any{"hostname": "db", "user_data": "x"},
		"nic": []any{map[string]any{"name": "a", "mac": "52:54:00:00:00:01"}},
		"disk": []any{map[string]any{"name": "data", "size": 16, "preallocation": "falloc"}, map[string]any{"name": "iso", "image": "y"},
			map[string]any{"name": "grown", "size_mib": "16"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	job := &Job{Name: "db", Version: 3, Groups: []*Group{{Name: "other"}, {
		Name: "vm", Network: &Network{Ports: []*Port{{Name: "ssh", Static: 22, To: 22}}}, Tasks: []*Task{{Name: "db", Driver: "qemu", Config: config}},
	}}}
	image := func(disk, name string) *CapturedImage {
		return &CapturedImage{Disk: disk, Image: &Image{Name: name, Digest: "sha256:2"}}
	}
	clone := job.MachineClone("twin", "vm", "db", []*CapturedImage{image("root", "c"), image("data", "c-data"), image("grown", "c-grown"), image("late", "c-late")})
	if clone.GetName() != "twin" || len(clone.GetGroups()) != 1 || clone.GetGroups()[0].GetCount() != 1 {
		t.Errorf("the clone: %v", clone)
	}
	if p := clone.GetGroups()[0].GetNetwork().GetPorts()[0]; p.GetStatic() != 0 || p.GetTo() != 22 {
		t.Errorf("its port: %v", p)
	}
	want, err := structpb.NewStruct(map[string]any{
		"image": "c@sha256:2", "cloud_init": map[string]any{"user_data": "x"}, "nic": []any{map[string]any{"name": "a"}},
		"disk": []any{
			map[string]any{"name": "data", "preallocation": "falloc", "clone": "full", "image": "c-data@sha256:2"},
			map[string]any{"name": "iso", "image": "y"}, map[string]any{"name": "grown", "image": "c-grown@sha256:2"},
			map[string]any{"name": "late", "image": "c-late@sha256:2"},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	if got := clone.GetGroups()[0].GetTasks()[0].GetConfig(); !equalJSON(t, got, want) {
		t.Errorf("its config:\n%v, want\n%v", got, want)
	}
	if config.GetFields()["image"].GetStringValue() != "debian-12" {
		t.Error("the job was changed")
	}
	if job.MachineClone("twin", "vm", "none", nil) != nil || job.MachineClone("twin", "none", "db", nil) != nil {
		t.Error("a clone of what is not there")
	}
}

func equalJSON(t *testing.T, a, b *structpb.Struct) bool {
	x, err := a.MarshalJSON()
	if err != nil {
		t.Fatal(err)
	}
	y, err := b.MarshalJSON()
	if err != nil {
		t.Fatal(err)
	}
	return string(x) == string(y)
}
