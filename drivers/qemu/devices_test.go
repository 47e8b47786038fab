package qemu

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// QEMU's user must be able to open the IOMMU groups of hotplugged devices.
func TestChownGroups(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("chown needs root")
	}
	sys, dev := t.TempDir(), t.TempDir()
	plan := []binding{{Address: "0000:41:00.0"}, {Address: "0000:41:00.1"}, {Address: "0000:42:00.0"}}
	for address, group := range map[string]string{"0000:41:00.0": "7", "0000:41:00.1": "7", "0000:42:00.0": "8"} {
		of := filepath.Join(sys, "devices", address)
		if err := os.MkdirAll(of, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink("../../kernel/iommu_groups/"+group, filepath.Join(of, "iommu_group")); err != nil {
			t.Fatal(err)
		}
	}
	file := filepath.Join(dev, "7") // group 8 has no device file
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, user := range []hostUser{{1234, 5678}, {}} {
		if err := chownGroups(sys, dev, plan, user); err != nil {
			t.Fatal(err)
		}
		info, err := os.Stat(file)
		if err != nil {
			t.Fatal(err)
		}
		if s := info.Sys().(*syscall.Stat_t); s.Uid != user.UID || s.Gid != user.GID {
			t.Errorf("with user %v the owner is %d:%d", user, s.Uid, s.Gid)
		}
	}
}

// Devices whose state QEMU cannot save are rejected by name before the VM is paused.
func TestStateSavable(t *testing.T) {
	disks := []*berthv1.QemuDisk{{Name: "a", Bus: "virtio"}, {Name: "b", Bus: "scsi"}}
	config := &berthv1.QemuConfig{Disks: append(disks, &berthv1.QemuDisk{Name: "c", Bus: "nvme"})}
	for field, r := range map[string]*record{
		"":                   {Machine: &machine.Machine{}, Config: config}, // the NVMe disk is not attached
		"resources.devices":  {Machine: &machine.Machine{Passthrough: []string{"0000:41:00.0"}}, Config: &berthv1.QemuConfig{}},
		"config.disk[2].bus": {Machine: &machine.Machine{Parts: []machine.Part{{ID: machine.DiskID("c")}}}, Config: config},
	} {
		err := checkStateSavable(r)
		if (err == nil) != (field == "") || err != nil && problem.From(err).Field != field {
			t.Errorf("%q: %v", field, err)
		}
	}
}
