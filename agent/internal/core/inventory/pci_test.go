package inventory

import (
	"fmt"
	"path"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// function adds a PCI function at a path below sys/devices.
func (m *memory) function(at, class, node string) *memory {
	dir := "sys/devices/" + at
	return m.symlink(pciDir+"/"+path.Base(at), "../../../devices/"+at).
		file(dir+"/class", class).file(dir+"/vendor", "0x15b3").file(dir+"/device", "0x101b").file(dir+"/numa_node", node)
}

func TestPCITree(t *testing.T) {
	const port = "platform/pcie/pci0000:40/0000:40:00.0/0000:41:00.0/0000:42:00.0/"
	const pf, vf = "sys/devices/" + port + "0000:43:00.0", "sys/devices/" + port + "0000:43:00.1"
	m := twoCells().file("usr/share/hwdata/pci.ids", "15b3  Mellanox Technologies\n#  comment\n\t101b  ConnectX-6\n\t\t15b3 0006  Card\n15b4  Other\n\t101b  Wrong\n").
		function(port+"0000:43:00.0", "0x020000", "1").symlink(pf+"/virtfn0", "../0000:43:00.1").file(pf+"/infiniband/mlx5_0/x", "").
		function(port+"0000:43:00.1", "0x020000", "-1").symlink(vf+"/physfn", "../0000:43:00.0").symlink(vf+"/iommu_group", "../7").
		function("pci0000:00/0000:00:01.0", "0x030200", "-1").file("sys/devices/pci0000:00/0000:00:01.0/local_cpulist", "0").
		function("pci0000:00/0000:00:02.0", "", "-1").file("sys/devices/pci0000:00/0000:00:02.0/local_cpulist", "0-1")
	hw := readMemory(m).Hardware
	got := hw.GetWarnings()
	for _, f := range hw.GetPci() {
		got = append(got, fmt.Sprintf("%s %s %s %s cell=%d %s switch=%s group=%d pf=%s %v %v", f.Address, f.Class, f.Vendor, f.Model, f.Cell, f.Root, f.Switch, f.IommuGroup, f.Pf, f.Vfs, f.RdmaDevices))
	}
	want := []string{
		"PCI function 0000:00:02.0: cannot read its class and vendor from sysfs",
		"0000:00:01.0 0302 Mellanox ConnectX-6 cell=0 pci0000:00 switch= group=-1 pf= [] []",
		"0000:00:02.0  Mellanox ConnectX-6 cell=-1 pci0000:00 switch= group=-1 pf= [] []",
		"0000:43:00.0 0200 Mellanox ConnectX-6 cell=1 pci0000:40 switch=0000:41:00.0 group=-1 pf= [0000:43:00.1] [mlx5_0]",
		"0000:43:00.1 0200 Mellanox ConnectX-6 cell=1 pci0000:40 switch=0000:41:00.0 group=7 pf=0000:43:00.0 [] []",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestProtectedFunctions(t *testing.T) {
	const at = "pci0000:00/0000:00:01.0"
	nic := func() *memory {
		return twoCells().function(at, "0x020000", "0").symlink("sys/class/net/eth0", "../../devices/"+at+"/net/eth0")
	}
	for i, tc := range []struct {
		host *memory
		want string
	}{
		{nic().file("proc/net/route", "Iface Destination\neth0 00000000"), "host uplink eth0"},
		{nic().file("proc/net/ipv6_route", "20010db8 40 0 0 0 0 0 0 0 eth0"), "host uplink eth0"},
		{nic().file("proc/net/ipv6_route", "fe800000 40 0 0 0 0 0 0 0 eth0"), ""},
		{nic().symlink("sys/devices/"+at+"/net/eth0/upper_bond0", "x"), "host uplink eth0"},
		{twoCells().function(at, "0x010400", "0").symlink("sys/block/nvme0n1", "../devices/"+at+"/pci10000:e0/10000:e1:00.0/nvme/nvme0n1"), "host disk nvme0n1"},
		{twoCells().function(at, "0x030000", "0").file("sys/devices/"+at+"/boot_vga", "1"), "console adapter"},
		{twoCells().function(at, "0x030000", "0").file("sys/devices/"+at+"/vendor", "0x1a03"), "console adapter"},
		{twoCells().function(at, "0x030000", "0"), ""},
	} {
		if got := readMemory(tc.host).Hardware.GetPci()[0].GetProtected(); got != tc.want {
			t.Errorf("case %d: protected = %q, want %q", i, got, tc.want)
		}
	}
}
