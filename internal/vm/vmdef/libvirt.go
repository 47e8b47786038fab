package vmdef

import (
	"cmp"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/lib/bytesize"
)

// ParseLibvirt parses a libvirt domain.
func ParseLibvirt(data []byte) (*VM, error) {
	root, err := parseXML(data)
	if err != nil {
		return nil, err
	}
	if root.name == "domstatus" || root.name == "domainsnapshot" {
		root = root.at("domain")
	}
	if root == nil || root.name != "domain" {
		return nil, invalid("the file is not a libvirt domain").WithRemedy("write one with virsh dumpxml")
	}
	vm, devices := &VM{Name: root.value("name")}, root.at("devices")
	vm.setCPUs(vm.number("vcpu", cmp.Or(root.at("vcpu").attr("current"), root.value("vcpu")), 1))
	memory := cmp.Or(root.at("memory"), root.at("currentmemory"))
	vm.MemoryMiB = bytesize.CeilMiB(vm.bytes("memory", memory.value(), cmp.Or(memory.attr("unit"), "KiB"), 1000))
	for cell := range root.at("cpu", "numa").all("cell") {
		if memory == nil {
			vm.MemoryMiB += bytesize.CeilMiB(vm.bytes("memory", cell.attr("memory"), cmp.Or(cell.attr("unit"), "KiB"), 1000))
		}
	}
	vm.SetUUID(cmp.Or(root.value("hwuuid"), root.value("uuid")))
	vm.Windows = root.at("features", "hyperv") != nil || strings.Contains(root.at("metadata", "libosinfo", "os").keyword("id"), "microsoft.com/win")
	libvirtMachine(vm, root.at("os"))
	if offset := root.at("clock").keyword("offset"); offset != "" && offset != "utc" && !vm.Windows {
		vm.Notef("The hardware clock changes to UTC. In Linux, run timedatectl set-local-rtc 0.")
	}
	if root.at("commandline") != nil {
		vm.Notef("The custom QEMU arguments are not imported.")
	}
	if root.at("cputune") != nil || root.at("numatune") != nil || root.at("memorybacking", "hugepages") != nil {
		vm.Notef("CPU pinning, NUMA placement and huge pages are not imported.")
	}
	x := libvirtDevices{vm: vm, scsi: map[string]string{}}
	for c := range devices.all("controller") {
		if c.keyword("type") == "scsi" {
			x.scsi[cmp.Or(c.attr("index"), "0")] = c.keyword("model")
		}
	}
	for device := range devices.all("") {
		x.add(device)
	}
	if err := vm.Finish(); err != nil {
		return nil, err
	}
	var labels []string
	for boot := range root.at("os").all("boot") {
		if dev := boot.keyword("dev"); dev == "hd" && len(vm.Disks) > 0 {
			labels = append(labels, vm.Disks[0].Label)
		} else if dev == "network" && len(vm.NICs) > 0 {
			labels = append(labels, vm.NICs[0].Label)
		}
	}
	vm.SetBootOrder(labels)
	return vm, nil
}

func libvirtMachine(vm *VM, os *node) {
	machine := os.at("type").keyword("machine")
	switch arch := os.at("type").keyword("arch"); arch {
	case "", "x86_64", "i686":
		vm.I440FX = !strings.Contains(machine, "q35")
	case "aarch64":
		vm.Arch = "arm64"
	default:
		vm.Refusef("the architecture %.40q is not supported", arch)
	}
	if kind := strings.ToLower(os.value("type")); kind != "hvm" && kind != "" {
		vm.Refusef("the domain is a container or a paravirtualized guest (type %.40q)", kind)
	}
	if os.value("kernel") != "" {
		vm.Refusef("the VM boots a kernel that is stored on its host; install a boot loader in the guest first")
	}
	features, loader := map[string]string{}, os.at("loader")
	for f := range os.at("firmware").all("feature") {
		features[f.keyword("name")] = f.keyword("enabled")
	}
	code := strings.ToLower(loader.value())
	if os.keyword("firmware") == "efi" || loader.keyword("type") == "pflash" || strings.Contains(code, "ovmf") || strings.Contains(code, "edk2") {
		// Firmware that supports Secure Boot enforces it only with keys.
		capable := isTrue(features["secure-boot"]) || isTrue(features["enrolled-keys"]) || isTrue(loader.attr("secure"))
		if vm.Firmware = UEFI; capable && !isFalse(features["enrolled-keys"]) {
			vm.Firmware = SecureBoot
		}
	}
}

type libvirtDevices struct {
	vm *VM
	// scsi has the models of the SCSI controllers by index.
	scsi map[string]string
	// buses is in the order of first use, which is libvirt's order of disks.
	buses []string
}

func (x *libvirtDevices) add(d *node) {
	vm := x.vm
	boot := uint32(min(vm.number("boot order", d.at("boot").attr("order"), 0), 1<<20))
	switch source := d.at("source"); {
	case d.name == "disk":
		x.addDisk(d, boot)
	case d.name == "hostdev" || d.name == "interface" && d.keyword("type") == "hostdev":
		vm.Omit("passthrough device", libvirtHostDevice(d))
	case d.name == "interface":
		network := cmp.Or(source.attr("network"), source.attr("bridge"), source.attr("dev"), d.keyword("type"))
		if tag := d.at("vlan", "tag").attr("id"); tag != "" {
			network += "." + tag
		}
		vm.AddNIC(&NIC{
			Label: "net" + strconv.Itoa(len(vm.NICs)), MAC: d.at("mac").attr("address"), Network: network, Boot: boot, Disconnected: d.at("link").keyword("state") == "down",
			Model: strings.TrimSuffix(strings.TrimSuffix(cmp.Or(d.at("model").keyword("type"), "rtl8139"), "-transitional"), "-non"),
		})
		if d.at("filterref") != nil {
			vm.Notef("The firewall rules are not imported. Use security groups.")
		}
	case d.name == "tpm":
		if vm.TPM = true; d.at("backend").attr("version") == "1.2" {
			vm.Notef("The TPM 1.2 becomes a TPM 2.0.")
		}
	case d.name == "filesystem":
		vm.Omit("shared folder", d.at("target").attr("dir"))
	case d.name == "sound":
		vm.Omit("sound card", "")
	case d.name == "memory" && d.keyword("model") != "dimm":
		vm.Omit("memory device", d.keyword("model"))
	}
}

func libvirtHostDevice(d *node) string {
	parts, source := []string{d.keyword("type")}, d.at("source")
	for _, name := range []string{"domain", "bus", "slot", "function", "device", "uuid"} {
		parts = append(parts, source.at("address").attr(name))
	}
	return strings.Join(strings.Fields(strings.Join(append(parts, source.at("vendor").attr("id"), source.at("product").attr("id")), " ")), " ")
}

func (x *libvirtDevices) addDisk(n *node, boot uint32) {
	vm, source, target := x.vm, n.at("source"), n.at("target").keyword("dev")
	d := &Disk{
		Label: target, Boot: boot, Format: cmp.Or(n.at("driver").keyword("type"), "raw"), Datastore: cmp.Or(source.attr("pool"), source.attr("protocol")),
		Path: cmp.Or(source.attr("file"), source.attr("dev"), source.attr("volume"), source.attr("name")), Protocol: source.keyword("protocol"),
	}
	if kind := n.keyword("device"); kind == "cdrom" || kind == "floppy" {
		if d.Path != "" {
			vm.Omit(map[string]string{"cdrom": "CD-ROM", "floppy": "floppy"}[kind]+" image", d.Path)
		}
		return
	}
	switch {
	case d.Path == "":
		vm.Refusef("disk %.40s has no image file or block device", target)
	case n.at("encryption") != nil || source.at("encryption") != nil:
		vm.Refusef("disk %.40s is encrypted; decrypt it with qemu-img convert first", target)
	case source.at("slices") != nil:
		vm.Refusef("disk %.40s is a slice of its file; copy the slice to a file of its own first", target)
	case !slices.Contains([]string{"", "512"}, n.at("blockio").attr("logical_block_size")):
		vm.Refusef("disk %.40s has sectors of %.10s bytes; with Berth's 512, the guest would not find its partitions", target, n.at("blockio").attr("logical_block_size"))
	case d.Datastore == "":
		d.Datastore = path.Dir(d.Path)
	}
	bus := cmp.Or(n.at("target").keyword("bus"), map[string]string{"vd": "virtio", "sd": "scsi", "xv": "xen"}[target[:min(2, len(target))]], "ide")
	if d.Controller = bus; bus == "scsi" {
		if d.Controller = cmp.Or(x.scsi[cmp.Or(n.at("address").attr("controller"), "0")], "lsilogic"); strings.HasPrefix(d.Controller, "virtio") {
			d.Controller = "virtio-scsi"
		}
	}
	if n.at("shareable") != nil {
		vm.NoteShared(target)
	}
	if n.at("readonly") != nil {
		vm.Notef("Disk %.40s becomes writable.", target)
	}
	if !slices.Contains(x.buses, bus) && len(x.buses) < maxDevices {
		x.buses = append(x.buses, bus)
	}
	position := []int{slices.Index(x.buses, bus), len(target)} // vdz precedes vdaa
	for _, letter := range target[:min(8, len(target))] {
		position = append(position, int(letter))
	}
	vm.AddDisk(d, position...)
}
