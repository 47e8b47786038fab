package vmdef

import (
	"cmp"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/lib/bytesize"
)

// Resource types of CIM_ResourceAllocationSettingData.
const (
	ovfCPU         = "3"
	ovfMemory      = "4"
	ovfIDE         = "5"
	ovfSCSI        = "6"
	ovfEthernet    = "10"
	ovfCD          = "15"
	ovfDVD         = "16"
	ovfDisk        = "17"
	ovfSerial      = "21"
	ovfParallel    = "22"
	ovfLogicalDisk = "31"
	ovfSound       = "35"
)

// ovf holds the parts of an envelope that all of its VMs share.
type ovf struct {
	// files and disks are by ID.
	files, disks map[string]*node
	// configuration is the ID of the default deployment option.
	configuration string
}

// ParseOVF parses an OVF descriptor, which can define several VMs.
func ParseOVF(data []byte) (all []*VM, _ error) {
	root, err := parseXML(data)
	if err != nil {
		return nil, err
	}
	x := ovf{files: map[string]*node{}, disks: map[string]*node{}}
	for f := range root.at("references").all("file") {
		x.files[f.attr("id")] = f
	}
	for d := range root.at("disksection").all("disk") {
		x.disks[d.attr("diskid")] = d
	}
	for c := range root.at("deploymentoptionsection").all("configuration") {
		if x.configuration == "" || isTrue(c.attr("default")) {
			x.configuration = c.attr("id")
		}
	}
	systems := ovfSystems(root)
	if root.name != "envelope" || len(systems) == 0 || len(systems) > maxDevices {
		return nil, invalid("the file is not an OVF envelope with 1 to %d virtual systems", maxDevices)
	}
	for _, system := range systems {
		vm, err := x.parse(system)
		if err != nil {
			return nil, err
		}
		all = append(all, vm)
	}
	return all, nil
}

func ovfSystems(parent *node) []*node {
	all := slices.Collect(parent.all("virtualsystem"))
	for collection := range parent.all("virtualsystemcollection") {
		all = append(all, ovfSystems(collection)...)
	}
	return all
}

// ovfSystem is a virtual system that is being parsed.
type ovfSystem struct {
	ovf
	vm     *VM
	system *node
	// items has the hardware by instance ID, and ids has those IDs in order.
	items map[string]*node
	ids   []string
	// labels has the labels of disks and NICs by instance ID.
	labels map[string]string
}

func (x ovf) parse(system *node) (*VM, error) {
	hardware, os, vbox := system.at("virtualhardwaresection"), system.at("operatingsystemsection"), system.at("machine")
	vm := &VM{Name: cmp.Or(system.value("name"), system.attr("id"), hardware.value("system", "virtualsystemidentifier"))}
	s := &ovfSystem{ovf: x, vm: vm, system: system, items: map[string]*node{}, labels: map[string]string{}}
	vm.SetGuest(cmp.Or(os.attr("ostype"), os.value("ostype"), os.value("description")))
	config := map[string]string{}
	for n := range hardware.all("") {
		if n.name == "config" || n.name == "extraconfig" {
			config[n.keyword("key")] = n.attr("value")
		} else {
			s.collect(n)
		}
	}
	if len(s.ids) > 4*maxDevices {
		return nil, invalid("the VM has more than %d devices", 4*maxDevices)
	}
	vm.SetVMwareFirmware(config["firmware"], isTrue(config["bootoptions.efisecurebootenabled"]) || isTrue(config["uefi.secureboot.enabled"]))
	vm.SetVMwareUUID(cmp.Or(config["uuid"], config["uuid.bios"]), hardware.value("system", "virtualsystemtype"))
	if vbox != nil {
		vm.SetUUID(cmp.Or(vbox.at("hardware").attr("uuid"), vbox.attr("uuid")))
		vm.TPM = cmp.Or(vbox.at("hardware", "trustedplatformmodule").keyword("type"), "none") != "none"
	}
	if strings.HasPrefix(vbox.at("hardware", "firmware").keyword("type"), "efi") {
		vm.Firmware = UEFI
	}
	vm.Firmware = cmp.Or(vm.Firmware, map[string]string{"2": UEFI, "3": SecureBoot}[system.value("biostype")]) // oVirt
	for _, id := range s.ids {
		s.add(id, s.items[id])
	}
	if x.configuration != "" {
		vm.Notef("The VM has the hardware of the default deployment option %.80q.", x.configuration)
	}
	for product := range system.all("productsection") {
		if product.at("property") != nil {
			vm.Notef("The guest receives no OVF properties, which an appliance may need at its first boot.")
		}
	}
	var labels []string
	for _, boot := range slices.Concat(slices.Collect(system.all("bootordersection")), slices.Collect(hardware.all("bootordersection"))) {
		labels = append(labels, s.labels[boot.attr("instanceid")])
	}
	vm.SetBootOrder(labels)
	return vm, vm.Finish()
}

// collect records an item of the default configuration. One for a configuration completes the general one with its ID.
func (s *ovfSystem) collect(item *node) {
	only, bound := strings.Fields(item.attr("configuration")), item.keyword("bound")
	if !strings.HasSuffix(item.name, "item") || len(only) > 0 && !slices.Contains(only, s.configuration) || bound == "min" || bound == "max" {
		return
	}
	id := item.value("instanceid")
	if general := s.items[id]; general != nil && len(only) > 0 {
		item.children = append(item.children, general.children[:min(len(general.children), maxDevices)]...)
	} else if general != nil && general.attr("configuration") != "" && general.value("resourcetype") == item.value("resourcetype") {
		general.children = append(general.children, item.children...)
		return
	} else {
		if general != nil || id == "" { // some exporters repeat IDs
			id += "#" + strconv.Itoa(len(s.ids))
		}
		s.ids = append(s.ids, id)
	}
	s.items[id] = item
}

func (s *ovfSystem) add(id string, item *node) {
	vm, name, subtype := s.vm, cmp.Or(item.value("elementname"), item.value("caption")), strings.ToLower(item.value("resourcesubtype"))
	switch kind := item.value("resourcetype"); {
	case kind == ovfCPU:
		sockets, cores := vm.number("number of sockets", item.value("num_of_sockets"), 1), vm.number("number of cores", item.value("cpu_per_socket"), 1) // oVirt
		vm.setCPUs(vm.number("number of CPUs", item.value("virtualquantity"), min(sockets, 1<<20)*min(cores, 1<<20)))
	case kind == ovfMemory:
		vm.MemoryMiB = bytesize.CeilMiB(vm.bytes("memory", item.value("virtualquantity"), cmp.Or(item.value("allocationunits"), "MiB"), 1024))
	case kind == ovfDisk || kind == ovfLogicalDisk:
		s.addDisk(id, item)
	case kind == ovfEthernet:
		s.addNIC(id, item, subtype)
	case (kind == ovfCD || kind == ovfDVD) && item.value("hostresource") != "":
		vm.Omit("CD-ROM image", cmp.Or(s.files[lastPart(item.value("hostresource"))].attr("href"), name))
	case strings.Contains(subtype, "tpm"):
		vm.TPM = true
	case strings.Contains(subtype, "passthrough") && kind != ovfCD && kind != ovfDVD:
		vm.Omit("passthrough device", name)
	case kind == ovfSerial:
		vm.Omit("serial port", name)
	case kind == ovfParallel:
		vm.Omit("parallel port", name)
	case kind == ovfSound || strings.Contains(subtype, "soundcard"):
		vm.Omit("sound card", "")
	}
}

// lastPart returns the ID in a reference such as "ovf:/disk/vmdisk1".
func lastPart(reference string) string { return reference[strings.LastIndex(reference, "/")+1:] }

func (s *ovfSystem) addNIC(id string, item *node, model string) {
	index := len(s.vm.NICs)
	n := &NIC{
		Label: "ethernet" + strconv.Itoa(index), Model: cmp.Or(map[string]string{"virtio-net": "virtio", "3": "virtio", "2": "e1000"}[model], model),
		MAC: cmp.Or(item.value("address"), item.value("macaddress")), Network: item.value("connection"), Disconnected: isFalse(item.value("automaticallocation")),
	}
	adapters := slices.DeleteFunc(slices.Collect(s.system.at("machine", "hardware", "network").all("adapter")), func(a *node) bool { return !isTrue(a.attr("enabled")) })
	if index < len(adapters) { // VirtualBox keeps the details in a section of its own
		if n.MAC = cmp.Or(n.MAC, adapters[index].attr("macaddress")); adapters[index].keyword("type") == "virtio" {
			n.Model = "virtio"
		}
	}
	s.labels[id] = n.Label
	s.vm.AddNIC(n)
}

func (s *ovfSystem) addDisk(id string, item *node) {
	vm, reference := s.vm, item.value("hostresource")
	disk, controller := s.disks[lastPart(reference)], s.items[item.value("parent")]
	file := cmp.Or(s.files[disk.attr("fileref")], s.files[lastPart(disk.attr("fileref"))])
	if disk == nil && strings.Contains(reference, "file/") {
		file = s.files[lastPart(reference)]
	}
	kind, model := ovfController(controller, disk)
	bus, _ := strconv.Atoi(cmp.Or(controller.value("address"), controller.value("busnumber")))
	unit, err := strconv.Atoi(item.value("addressonparent"))
	if err != nil {
		unit = len(vm.Disks)
	}
	d := &Disk{
		Label: kind + strconv.Itoa(bus) + ":" + strconv.Itoa(unit), Controller: model, Path: file.attr("href"),
		Gzip: file.keyword("compression") == "gzip", Chunked: file.attr("chunksize") != "",
	}
	if unescaped, err := url.PathUnescape(d.Path); err == nil {
		d.Path = strings.ToValidUTF8(unescaped, "?")
	}
	if strings.EqualFold(disk.attr("volume-format"), "raw") || strings.HasSuffix(strings.ToLower(d.Path), ".raw") {
		d.Format = "raw"
	}
	capacity, units := disk.attr("capacity"), disk.attr("capacityallocationunits")
	if disk == nil && file == nil {
		capacity, units = item.value("virtualquantity"), item.value("allocationunits")
	}
	d.Bytes = vm.bytes("capacity of disk "+d.Label, s.expand(capacity), cmp.Or(units, "byte"), 1024)
	switch {
	case file == nil && (d.Bytes == 0 || disk.attr("fileref") != "" || disk == nil && reference != ""):
		vm.Refusef("disk %s refers to %.80q, which the descriptor does not define", d.Label, cmp.Or(disk.attr("fileref"), reference))
	case disk.attr("parentref") != "":
		vm.Refusef("disk %s is a delta disk; delete the VM's snapshots, and export it again", d.Label)
	case !d.Gzip && cmp.Or(file.keyword("compression"), "identity") != "identity":
		vm.Refusef("disk %s has the unsupported compression %.40q", d.Label, file.attr("compression"))
	}
	s.labels[id] = d.Label
	vm.AddDisk(d, ControllerRank(kind), bus, slices.Index(s.ids, item.value("parent")), unit)
}

// expand returns the default value of a property that is referenced as "${KEY}", or else text.
func (s *ovfSystem) expand(text string) string {
	for product := range s.system.all("productsection") {
		for p := range product.all("property") {
			if text == "${"+p.attr("key")+"}" {
				return p.attr("value")
			}
		}
	}
	return text
}

// ovfController returns the kind of a controller, which may be nil, and its name for Disk.Controller.
func ovfController(controller, disk *node) (kind, model string) {
	subtype := strings.ToLower(cmp.Or(controller.value("resourcesubtype"), disk.attr("disk-interface")))
	switch resource := controller.value("resourcetype"); {
	case subtype == "virtio" && controller == nil:
		return "scsi", "virtio"
	case strings.Contains(subtype, "virtio"):
		return "scsi", "virtio-scsi"
	case strings.Contains(subtype, "nvme"):
		return "nvme", "nvme"
	case resource == ovfIDE || subtype == "ide":
		return "ide", "ide"
	case subtype == "virtualscsi":
		return "scsi", "pvscsi"
	case resource == ovfSCSI || strings.Contains(subtype, "lsilogic"):
		return "scsi", cmp.Or(subtype, "lsilogic")
	}
	return "sata", "sata"
}
