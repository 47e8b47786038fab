package config

import (
	"testing"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestLive(t *testing.T) {
	current := &berthv1.QemuConfig{
		Machine: "q35",
		Disks:   []*berthv1.QemuDisk{{Name: "a", Bus: "scsi", Iops: 1}, {Name: "b"}},
		Cdroms:  []*berthv1.QemuCdrom{{Name: "cd", Image: "old", BootOrder: 1}},
		Cpu:     &berthv1.QemuCpu{Model: "max", Count: 1, Max: 4},
	}
	next := &berthv1.QemuConfig{
		Machine: "pc", Cmdline: "other",
		Disks:  []*berthv1.QemuDisk{{Name: "c", Bus: "nvme"}, {Name: "a", Bus: "virtio", Iops: 2, SizeMib: 5}},
		Cdroms: []*berthv1.QemuCdrom{{Name: "other"}, {Name: "cd", BootOrder: 2}},
		Nics:   []*berthv1.QemuNic{{Name: "n"}},
		Cpu:    &berthv1.QemuCpu{Count: 2, Max: 8},
	}
	want := &berthv1.QemuConfig{
		Machine: "q35",
		Disks:   []*berthv1.QemuDisk{{Name: "c", Bus: "nvme"}, {Name: "a", Bus: "scsi", Iops: 2, SizeMib: 5}},
		Cdroms:  []*berthv1.QemuCdrom{{Name: "cd", BootOrder: 1}},
		Nics:    []*berthv1.QemuNic{{Name: "n"}},
		Cpu:     &berthv1.QemuCpu{Model: "max", Count: 2, Max: 4},
	}
	before := proto.CloneOf(current)
	if got := Live(current, next); !proto.Equal(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
	if !proto.Equal(current, before) {
		t.Errorf("Live modified its argument: %v", current)
	}
	if got := Live(&berthv1.QemuConfig{Cpu: current.Cpu}, &berthv1.QemuConfig{}); got.GetCpu().GetCount() != 0 || got.GetCpu().GetMax() != 4 {
		t.Errorf("without the block: %v", got)
	}
}
