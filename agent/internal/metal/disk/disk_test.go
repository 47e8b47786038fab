package disk

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/berthd/berth/agent/internal/metal/order"
)

func TestClean(t *testing.T) {
	const size = 100*mib + 512
	// The second partition claims to extend beyond the disk.
	extents := []Extent{{20 * mib, 40 * mib}, {90 * mib, 50 * mib}}
	for method, kept := range map[order.Method][]Extent{
		order.Metadata:    {{16 * mib, 4 * mib}, {36 * mib, 8 * mib}, {60 * mib, 24*mib + 512}},
		order.Discard:     nil,
		order.SecureErase: nil,
	} {
		found := Found{File: filepath.Join(t.TempDir(), "disk")}
		found.Size = size
		old, want := bytes.Repeat([]byte{0xaa}, size), make([]byte, size)
		must(t, os.WriteFile(found.File, old, 0o600))
		wasBlank := found.IsBlank()
		_, err := open(t, found.File).Clean(t.Context(), method, extents, func(_, _ int64) {})
		must(t, err)
		for _, e := range kept {
			copy(want[e.Offset:], old[:e.Length])
		}
		if got, _ := os.ReadFile(found.File); !bytes.Equal(got, want) || wasBlank || !found.IsBlank() {
			t.Errorf("%s: wrong contents; blank before: %v, after: %v", method, wasBlank, found.IsBlank())
		}
	}
}

func TestScan(t *testing.T) {
	root := t.TempDir()
	const sata = "pci0000:00/0000:00:17.0/ata5/host4/target4:0:0/4:0:0:0/block/"
	for dir, files := range map[string]map[string]string{
		"virtual/nvme-subsystem/nvme-subsys0/nvme0n1": {"wwid": "eui.01\n", "device/serial": "S64F   \n", "device/model": "Fast  Disk \n",
			"nvme0n1p1/start": "2", "nvme0n1p1/size": "4"},
		"pci0000:00/0000:00:02.0/nvme/nvme0/nvme0c0n1": {"wwid": "eui.01\n"}, // a hidden path to the same namespace
		sata + "sda": {"device/vpd_pg80": "\x00\x80\x00\x28   ZA12\x00", "device/wwid": "naa.5000\n", "queue/rotational": "1"},
		sata + "sdb": {"../../../../../ata_port/ata5/port_no": "3"},
		sata + "sdc": {"ro": "1"},
		sata + "sr0": {},
		"pci0000:00/0000:00:14.0/usb1/1-2/host6/block/sdd": {"device/serial": "BMC"},
		"virtual/block/loop0":                              {},
	} {
		dir = filepath.Join(root, "sys/devices", dir)
		files["size"] = "8\n"
		for name, content := range files {
			must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
			must(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
		}
		must(t, os.MkdirAll(root+"/sys/block", 0o755))
		must(t, os.Symlink(dir, root+"/sys/block/"+filepath.Base(dir)))
	}
	want := []Found{
		{order.Disk{DiskID: order.DiskID{Serial: "S64F", WWN: "eui.01", Size: 4096}, Name: "nvme0n1", Model: "Fast Disk", Type: "nvme"},
			root + "/dev/nvme0n1", []Extent{{1024, 2048}}},
		{order.Disk{DiskID: order.DiskID{Serial: "ZA12", WWN: "naa.5000", Size: 4096}, Name: "sda", Type: "hdd"}, root + "/dev/sda", nil},
		{order.Disk{DiskID: order.DiskID{Path: "pci0000:00/0000:00:17.0/ata-3/scsi-0:0:0", Size: 4096}, Name: "sdb", Type: "ssd"}, root + "/dev/sdb", nil},
		{order.Disk{DiskID: order.DiskID{Serial: "BMC", Size: 4096}, Name: "sdd", Type: "ssd", Removable: true}, root + "/dev/sdd", nil},
	}
	if diff := cmp.Diff(want, Scan(root)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
