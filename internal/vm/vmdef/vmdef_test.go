package vmdef

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"

	"github.com/berthd/berth/problem"
)

var parsers = map[string]func([]byte) (*VM, error){
	".vmx": ParseVMX, ".conf": ParseProxmox, ".xml": ParseLibvirt,
	".ovf": func(data []byte) (*VM, error) {
		all, err := ParseOVF(data)
		return cmp.Or(all...), err
	},
}

func describe(vm *VM) string {
	text := fmt.Sprintf("%s: %s windows=%t cpus=%d memory=%d %s tpm=%t i440fx=%t %s\n", vm.Name, vm.Arch, vm.Windows, vm.CPUs, vm.MemoryMiB, vm.Firmware, vm.TPM, vm.I440FX, vm.UUID)
	for _, d := range vm.Disks {
		text += fmt.Sprintf("%s %s [%s] %s %d boot=%d\n", d.Label, d.Controller, d.Datastore, d.Path, d.Bytes, d.Boot)
	}
	for _, n := range vm.NICs {
		text += fmt.Sprintf("%s %s %s [%s] %v boot=%d down=%t\n", n.Label, n.MAC, n.Model, n.Network, n.Addresses, n.Boot, n.Disconnected)
	}
	return text + strings.Join(vm.Obstacles, "\n")
}

var fixtures = map[string]struct {
	want  string
	notes []string
}{
	"erp.vmx": {`ERP "Büro": amd64 windows=true cpus=4 memory=8192 secure-boot tpm=true i440fx=false 2a1c4d56-3e7b-604f-9a81-0c5d2e7f4b19
scsi0:2 pvscsi [] erp-000001.vmdk 0 boot=1
scsi0:10 pvscsi [slow] /vmfs/volumes/slow/erp/erp_2.vmdk 0 boot=0
nvme0:0 nvme [] erp_1.vmdk 0 boot=0
ethernet0 00:50:56:ab:00:01 vmxnet3 [VM Network] [] boot=0 down=false
ethernet1 00:50:56:00:00:02 e1000 [Backup] [] boot=0 down=true
`, []string{"passthrough device pcipassthru0", "tools.iso", "564d1c2a-7b3e"}},
	"erp.ovf": {`ERP Büro: amd64 windows=false cpus=2 memory=3072 uefi tpm=true i440fx=false 564d1c2a-7b3e-4f60-9a81-0c5d2e7f4b19
scsi0:2 pvscsi [] erp-system.vmdk 4194304 boot=1
scsi0:10 pvscsi []  1073741824 boot=0
scsi1:0 lsilogic [] erp data.vmdk 2097152 boot=0
ethernet0 00:50:56:ab:00:01 vmxnet3 [VM Network] [] boot=2 down=false
`, []string{`option "medium"`, "OVF properties"}},
	"100.conf": {`orders: amd64 windows=false cpus=6 memory=4096 secure-boot tpm=true i440fx=true 0e3f7c52-1d0b-4c55-8f0a-6f2d6b1c9a77
scsi1 virtio-scsi [local-lvm] vm-100-disk-0 4194304 boot=1
scsi10 virtio-scsi [nfs] 100/vm-100-disk-1.qcow2 1610612736 boot=0
net0 bc:24:11:00:00:01 virtio [vmbr0.20] [10.20.0.15] boot=2 down=false
net1 bc:24:11:00:00:02 rtl8139 [vmbr1] [] boot=0 down=true
`, []string{"pending", "snapshots", "cloud-init", "debian.iso", "hostpci0", "firewall"}},
	"files.xml": {`files: amd64 windows=true cpus=2 memory=1908 uefi tpm=true i440fx=true 7d1f0c3a-9b2e-4d6f-8a5c-1e0b3d7f9a24
vdb virtio [/var/lib/libvirt/images] /var/lib/libvirt/images/files.qcow2 0 boot=2
vdaa virtio [/dev/vg] /dev/vg/data 0 boot=0
sda virtio-scsi [fast] logs 0 boot=0
net0 52:54:00:00:00:01 virtio [br0] [] boot=3 down=false
`, []string{"pci 0x0000 0x03"}},
}

func fixture(t testing.TB, name string) string {
	data, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

func TestDefinitions(t *testing.T) {
	encode := func(e encoding.Encoding) func(string) string {
		return func(s string) string { s, _ = e.NewEncoder().String(s); return s }
	}
	variants := map[string]func(string) string{
		"unchanged": func(s string) string { return s },
		"CRLF":      strings.NewReplacer("\n", " \r\n").Replace,
		"CR":        strings.NewReplacer("\n", "\r").Replace,
		"BOM":       encode(unicode.UTF8BOM),
		"UTF-16LE":  encode(unicode.UTF16(unicode.LittleEndian, unicode.UseBOM)),
		"UTF-16BE":  encode(unicode.UTF16(unicode.BigEndian, unicode.UseBOM)),
		"1252": func(s string) string {
			return encode(charmap.Windows1252)(strings.Replace(s, "UTF-8", "windows-1252", 1))
		},
		"declared": func(s string) string { return encode(charmap.Macintosh)(strings.Replace(s, "UTF-8", "macintosh", 1)) },
		"upper case": func(s string) string {
			return regexp.MustCompile(`(?m)^[\w.:]+( =|: )|</?[\w:]+`).ReplaceAllStringFunc(s, strings.ToUpper)
		},
		"prefixes": strings.NewReplacer("rasd", "ns3", "<Item", "<ovf:Item", "</Item", "</ovf:Item").Replace,
	}
	for name, f := range fixtures {
		for variant, change := range variants {
			vm, err := parsers[filepath.Ext(name)]([]byte(change(fixture(t, name))))
			if err != nil {
				t.Errorf("%s, %s: %v", name, variant, err)
				continue
			}
			if got := describe(vm); got != f.want {
				t.Errorf("%s, %s: got\n%swant\n%s", name, variant, got, f.want)
			}
			for _, note := range f.notes {
				if !strings.Contains(strings.Join(vm.Notes, "\n"), note) {
					t.Errorf("%s, %s: no note has %q: %q", name, variant, note, vm.Notes)
				}
			}
		}
	}
}

func TestChangedDefinitions(t *testing.T) {
	for _, c := range []struct{ name, old, with, want string }{
		{"erp.vmx", `"19"`, `"11"`, "564d1c2a-7b3e-4f60"},
		{"erp.vmx", "windows2019srv-64", "darwin20-64", "windows=false"},
		{"erp.vmx", "windows2019srv-64", "arm-ubuntu-64", "arm64 windows=false cpus=4 memory=8192 uefi"},
		{"erp.vmx", `bios.hddOrder = "scsi0:2"`, `bios.bootOrder = "ethernet0,hdd"`, "erp-000001.vmdk 0 boot=2"},
		{"erp.vmx", `memSize = "8192"`, `encryption.keySafe = "x"`, "the VM is encrypted"},
		{"erp.vmx", `"8192"`, `"8,192"`, `invalid memSize "8,192"`},
		{"erp.vmx", "00:50:56:AB:00:01", "01:50:56:AB:00:01", "invalid MAC address"},
		{"erp.ovf", "GigaBytes", "byte*10^9", "memory=2862"},
		{"erp.ovf", "GigaBytes", "pages", "invalid memory"},
		{"erp.ovf", `fileRef="file1"`, `fileRef="file9"`, `refers to "file9"`},
		{"erp.ovf", `fileRef="file1"`, `fileRef="file1" ovf:parentRef="system"`, "delta disk"},
		{"erp.ovf", "</Envelope>", "", "invalid XML"},
		{"100.conf", "boot: order=ide2;scsi1;net0", "boot: nc\nbootdisk: scsi10", "1610612736 boot=3"},
		{"erp.vmx", `"efi"`, `"uefi"`, "invalid firmware"},
		{"100.conf", "bios: ovmf", "bios: ovmf # UEFI", "secure-boot"},
		{"100.conf", "bios: ovmf", "bios: uefi", "invalid bios"},
		{"100.conf", "cores: 3", "rootfs: local:100/root.raw", "container"},
		{"100.conf", "scsihw: virtio-scsi-single", "", "scsi1 lsi"},
		{"files.xml", "enabled='no'", "enabled='yes'", "secure-boot"},
		{"files.xml", " unit='GB'>2", ">524288", "memory=512"},
		{"100.conf", "ip=10.20.0.15", "gw6=fd00::1,ip=10.20.0.15", " fd00::1]"},
		{"files.xml", "<metadata>", "<clock offset='localtime'/><metadata/><metadata>", "clock changes to UTC"},
		{"files.xml", "x86_64", "s390x", `architecture "s390x"`},
		{"files.xml", "<target dev='vdb'/>", "<target dev='vdb'/><encryption format='luks'/>", "vdb is encrypted"},
		{"files.xml", "<target dev='vdb'/>", "<target dev='vdb'/><blockio logical_block_size='4096'/>", "vdb has sectors of 4096 bytes"},
		{"files.xml", "</devices>", "<disk><source file='a'><slices/></source><target dev='vdz'/></disk></devices>", "vdz is a slice"},
	} {
		vm, err := parsers[filepath.Ext(c.name)]([]byte(strings.Replace(fixture(t, c.name), c.old, c.with, 1)))
		got := fmt.Sprint(err)
		if err == nil {
			got = describe(vm) + strings.Join(vm.Notes, "\n")
			for _, n := range vm.NICs {
				got += fmt.Sprint(" gateways ", n.Gateways)
			}
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s with %s: got\n%s\nwant %q", c.name, c.with, got, c.want)
		}
	}
}

func TestUndeclaredEncodingIsRefused(t *testing.T) {
	for _, name := range []string{"erp.vmx", "erp.ovf"} {
		_, err := parsers[filepath.Ext(name)]([]byte(strings.Replace(fixture(t, name), "ü", "\xfc", 1)))
		if err == nil || !strings.Contains(err.Error(), "not UTF-8 text; save it as UTF-8") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func FuzzParse(f *testing.F) {
	for name := range fixtures {
		f.Add([]byte(fixture(f, name)))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		for ext, parse := range parsers {
			vm, err := parse(data)
			if err != nil && !problem.Is(err, problem.Invalid) || err == nil && len(vm.Obstacles) == 0 && (vm.CPUs == 0 || len(vm.Disks) == 0) {
				t.Fatalf("%s: %+v, %v", ext, vm, err)
			}
		}
	})
}
