package reconcile

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/vm/vmdefault"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestStatingWhatAVMHasUpdatesItInPlace(t *testing.T) {
	type config = map[string]any
	const held = "0a:be:0a:00:00:05"
	job := func(version uint64, fields config, mac string) *berthv1.Job {
		c, err := structpb.NewStruct(fields)
		if err != nil {
			t.Fatal(err)
		}
		c.Fields["image"] = structpb.NewStringValue("debian")
		j := jobspec.Canonicalize(&berthv1.Job{Name: "j", Groups: []*berthv1.Group{{
			Name: "g", Tasks: []*berthv1.Task{{Name: "t", Driver: vmDriver, Config: c}}, Power: &berthv1.PowerPolicy{},
			Network: &berthv1.Network{Attachments: []*berthv1.NetworkAttach{{Network: "lan", Mac: mac}}},
		}}})
		j.Version = version
		return j
	}
	a := &berthv1.Alloc{
		JobVersion: 1, Assignment: &berthv1.Assignment{Attachments: []*berthv1.AttachmentGrant{{Network: "lan", Mac: held}}},
		Tasks: []*berthv1.TaskState{{Task: "t", Hardware: &berthv1.VMHardware{Version: 2, MachineType: "pc-q35-7.2"}}},
	}
	change := func(arch string, old, next *berthv1.Job) update {
		r := &reconciler{Input: Input{Job: next, Version: func(uint64) *berthv1.Job { return old }, Node: func(string) *berthv1.Node { return &berthv1.Node{Arch: arch} }}}
		return r.step(&group{spec: next.GetGroups()[0]}, a).update
	}
	for _, tc := range []struct {
		arch, mac string
		stated    config
		want      update
	}{
		{"amd64", held, nil, inPlace},
		{"amd64", "", config{"arch": "amd64", "machine": "q35", "os": "linux", "display": "virtio", "io_threads": 1}, inPlace},
		{"amd64", "", config{"machine_version": "7.2", "hardware_version": 2}, inPlace},
		{"amd64", "", config{"nics": []any{config{"name": "lan", "network": "lan", "model": "virtio"}}}, inPlace},
		{"arm64", "", config{"firmware": "uefi", "machine": "virt"}, inPlace},
		{"amd64", "", config{"firmware": "uefi"}, replaced},
		{"amd64", "", config{"firmware": "bios"}, replaced}, // the image may have chosen UEFI
		{"amd64", "", config{"machine": "q35", "machine_version": "9.2"}, replaced},
		{"amd64", "0a:be:0a:00:00:06", nil, replaced},
	} {
		if got := change(tc.arch, job(1, nil, ""), job(2, tc.stated, tc.mac)); got != tc.want {
			t.Errorf("stating %v %s on %s: got %v, want %v", tc.stated, tc.mac, tc.arch, got, tc.want)
		}
		if got := change(tc.arch, job(1, tc.stated, tc.mac), job(2, nil, "")); tc.want == inPlace && got != inPlace {
			t.Errorf("removing %v %s on %s: got %v", tc.stated, tc.mac, tc.arch, got)
		}
	}
}

func TestStatingWhatABatchVMHadKeepsItsResult(t *testing.T) {
	job := func(version uint64, arch string) *berthv1.Job {
		config := &structpb.Struct{Fields: map[string]*structpb.Value{"image": structpb.NewStringValue("debian")}}
		if arch != "" {
			config.Fields["arch"] = structpb.NewStringValue(arch)
		}
		j := jobspec.Canonicalize(&berthv1.Job{Name: "j", Type: berthv1.Job_batch, Groups: []*berthv1.Group{{
			Name: "g", Tasks: []*berthv1.Task{{Name: "t", Driver: vmDriver, Config: config}},
		}}})
		j.Version = version
		return j
	}
	old := func(uint64) *berthv1.Job { return job(1, "") }
	node := func(string) *berthv1.Node { return &berthv1.Node{Arch: "amd64"} }
	done := &berthv1.Alloc{Group: "g", JobVersion: 1, Status: berthv1.Alloc_complete}
	for arch, want := range map[string]bool{"amd64": false, "arm64": true} {
		if got := Superseded(job(2, arch), old, node)(done); got != want {
			t.Errorf("stating arch %s: superseded = %t, want %t", arch, got, want)
		}
	}
}

func TestStatingAGeneratedIdentityUpdatesInPlace(t *testing.T) {
	type config = map[string]any
	nat := func(name, mac string) config { return config{"nics": []any{config{"name": name, "mac": mac}}} }
	for _, volume := range []string{"db.root", ""} {
		job := func(version uint64, fields config) *berthv1.Job {
			c, err := structpb.NewStruct(config{"image": "debian", "disks": []any{config{"name": "root", "volume": volume}}})
			stated, err2 := structpb.NewStruct(fields)
			if err != nil || err2 != nil {
				t.Fatal(err, err2)
			}
			maps.Copy(c.Fields, stated.GetFields())
			return &berthv1.Job{Name: "db", NamespaceId: "7", Version: version, Groups: []*berthv1.Group{{Name: "g", Tasks: []*berthv1.Task{{Name: "t", Driver: vmDriver, Config: c}}}}}
		}
		uuid, other := vmdefault.UUID("an earlier task"), vmdefault.UUID("other")
		for _, tc := range []struct {
			omitted, stated config
			want            update
		}{
			{nil, config{"uuid": uuid}, inPlace},
			{nil, config{"uuid": strings.ToUpper(uuid)}, inPlace},
			{nil, nat("default", vmdefault.MAC(uuid, "default")), inPlace},
			{nat("wan", ""), nat("wan", strings.ToUpper(vmdefault.MAC(uuid, "wan"))), inPlace},
			{nil, config{"uuid": other}, replaced},
			{nat("wan", ""), nat("wan", vmdefault.MAC(other, "wan")), replaced},
		} {
			for _, versions := range [][2]config{{tc.omitted, tc.stated}, {tc.stated, tc.omitted}} {
				old, next := job(1, versions[0]), job(2, versions[1])
				r := &reconciler{Input: Input{Job: next, Version: func(uint64) *berthv1.Job { return old }, Node: func(string) *berthv1.Node { return nil }}}
				for index, want := range []update{tc.want, replaced, replaced} {
					reported := []string{uuid, vmdefault.UUID("the second instance"), ""}[index]
					a := &berthv1.Alloc{Id: fmt.Sprint("a", index+1), Namespace: "shop", Job: "db", Group: "g", Index: uint32(index), JobVersion: 1}
					a.Tasks = []*berthv1.TaskState{{Task: "t", Hardware: &berthv1.VMHardware{DefaultUuid: reported}}}
					if got := r.step(&group{spec: next.GetGroups()[0]}, a).update; got != want {
						t.Errorf("volume %q, instance %d, %v: got %v, want %v", volume, index, versions, got, want)
					}
				}
			}
		}
	}
}
