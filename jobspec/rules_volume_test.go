package jobspec

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestVolumeRules(t *testing.T) {
	for want, change := range map[string]func(*berthv1.Group, *berthv1.Task){
		"[] []":                        func(*berthv1.Group, *berthv1.Task) {},
		`has no volume "data"`:         func(g *berthv1.Group, _ *berthv1.Task) { g.Volumes = nil },
		"invalid mount point":          func(_ *berthv1.Group, t *berthv1.Task) { t.VolumeMounts[0].Destination = "data" },
		"two volumes":                  func(_ *berthv1.Group, t *berthv1.Task) { t.VolumeMounts = append(t.VolumeMounts, t.VolumeMounts[0]) },
		"cannot mount volumes":         func(_ *berthv1.Group, t *berthv1.Task) { t.Driver = "metal" },
		"mount -t virtiofs data /data": func(_ *berthv1.Group, t *berthv1.Task) { t.Driver = "qemu" },
		"longer than 36 bytes": func(_ *berthv1.Group, t *berthv1.Task) {
			t.Driver, t.VolumeMounts[0].Destination = "qemu", "/"+strings.Repeat("d", 37)
		},
		"the same virtiofs tag": func(_ *berthv1.Group, t *berthv1.Task) {
			t.Driver, t.VolumeMounts = "qemu", []*berthv1.VolumeMount{{Volume: "data", Destination: "/a/b"}, {Volume: "data", Destination: "/a-b"}}
		},
		"a VM cannot mount a scratch": func(_ *berthv1.Group, t *berthv1.Task) {
			t.Driver, t.VolumeMounts[0].Volume, t.VolumeMounts[0].Scratch = "qemu", "", "tmp"
		},
		"one instance cannot be shared": func(g *berthv1.Group, _ *berthv1.Task) {
			g.Volumes[0].PerInstance = &berthv1.VolumeSpec{SizeMib: 64, Shared: true}
		},
		"no task has a":                       func(_ *berthv1.Group, t *berthv1.Task) { t.VolumeMounts = nil },
		"only 1 of 3 instances":               func(g *berthv1.Group, _ *berthv1.Task) { g.Count = proto.Uint32(3) },
		"a canary cannot start":               func(g *berthv1.Group, _ *berthv1.Task) { g.Update = &berthv1.UpdateStrategy{Canary: "1"} },
		"outside the volume":                  func(_ *berthv1.Group, t *berthv1.Task) { t.VolumeMounts[0].Subpath = "a/../../b" },
		"populate needs the container driver": func(_ *berthv1.Group, t *berthv1.Task) { t.VolumeMounts[0].Populate = true },
		"a host volume cannot be populated": func(g *berthv1.Group, t *berthv1.Task) {
			t.Driver, t.VolumeMounts[0].Populate, g.Volumes[0].Type = "container", true, "host"
		},
		"exactly one of volume and scratch": func(_ *berthv1.Group, t *berthv1.Task) { t.VolumeMounts[0].Scratch = "tmp" },
		"invalid scratch directory name": func(_ *berthv1.Group, t *berthv1.Task) {
			t.VolumeMounts[0].Volume, t.VolumeMounts[0].Scratch = "", "../logs"
		},
		`"data" and instance 0's "own" both claim volume data-0`: func(g *berthv1.Group, _ *berthv1.Task) {
			g.Volumes[0].Source, g.Volumes[0].Access = "data-0", berthv1.AccessReadOnly
			g.Volumes = append(g.Volumes, &berthv1.VolumeRequest{Name: "own", Source: "data", PerInstance: &berthv1.VolumeSpec{SizeMib: 64}})
		},
		"both claim volume data": func(g *berthv1.Group, _ *berthv1.Task) {
			g.Volumes = append(g.Volumes, &berthv1.VolumeRequest{Name: "again", Source: "data"})
		},
	} {
		task := &berthv1.Task{Name: "t", Driver: "mock", VolumeMounts: []*berthv1.VolumeMount{{Volume: "data", Destination: "/data"}}}
		group := &berthv1.Group{Name: "g", Volumes: []*berthv1.VolumeRequest{{Name: "data"}}, Tasks: []*berthv1.Task{task}}
		job := &berthv1.Job{Name: "j", Groups: []*berthv1.Group{group}}
		change(group, task)
		if got := fmt.Sprint(Validate(job), Warnings(job)); !strings.Contains(got, want) {
			t.Errorf("got %s, want %q", got, want)
		}
	}
}

func TestStateVolumeNeedsNoMount(t *testing.T) {
	config, err := structpb.NewStruct(map[string]any{"state_volume": "state"})
	if err != nil {
		t.Fatal(err)
	}
	task := &berthv1.Task{Name: "t", Driver: "qemu", Config: config}
	group := &berthv1.Group{Name: "g", Volumes: []*berthv1.VolumeRequest{{Name: "state"}, {Name: "idle"}}, Tasks: []*berthv1.Task{task}}
	got := fmt.Sprint(Warnings(&berthv1.Job{Name: "j", Groups: []*berthv1.Group{group}}))
	if strings.Contains(got, `"state" is claimed`) || !strings.Contains(got, `"idle" is claimed`) {
		t.Errorf("got the warnings %s", got)
	}
}
