package vmdef

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// vmx holds the settings of a .vmx file, with lower-case keys.
type vmx map[string]string

// ParseVMX parses the .vmx file of ESXi, Workstation or Fusion.
func ParseVMX(data []byte) (*VM, error) {
	text, err := Decode(data)
	if err != nil {
		return nil, err
	}
	x := vmx{}
	for line := range strings.Lines(text) {
		if key, value, ok := strings.Cut(strings.TrimSpace(line), "="); ok && !strings.HasPrefix(key, "#") {
			x[strings.ToLower(strings.TrimSpace(key))] = vmxValue(value)
		}
	}
	switch {
	case x["memsize"] == "" && x["encryption.keysafe"] != "":
		return nil, invalid("the VM is encrypted").WithRemedy("remove the encryption in VMware first")
	case x["memsize"]+x["config.version"]+x["virtualhw.version"] == "":
		return nil, invalid("the file is not a .vmx file: it has no config.version or memSize")
	}
	vm := &VM{Name: x["displayname"], TPM: isTrue(x["vtpm.present"]) || x["managedvm.autoaddvtpm"] != ""}
	vm.setCPUs(vm.number("numvcpus", x["numvcpus"], 1))
	vm.MemoryMiB = vm.number("memSize", x["memsize"], 0)
	vm.SetGuest(x["guestos"])
	vm.SetVMwareUUID(x["uuid.bios"], x["virtualhw.version"])
	vm.SetVMwareFirmware(x["firmware"], isTrue(x["uefi.secureboot.enabled"]))
	for _, device := range x.devices() {
		x.addDevice(vm, device)
	}
	if x["checkpoint.vmstate"] != "" {
		vm.Notef("The VM is suspended. Its memory is not imported, so the guest boots as after a power failure.")
	}
	if err := vm.Finish(); err != nil {
		return nil, err
	}
	x.setBootOrder(vm)
	return vm, nil
}

// SetVMwareFirmware sets the firmware from VMware's name for it.
func (vm *VM) SetVMwareFirmware(name string, secure bool) {
	if strings.EqualFold(name, "efi") {
		if vm.Firmware = UEFI; secure {
			vm.Firmware = SecureBoot
		}
	} else if !strings.EqualFold(cmp.Or(name, BIOS), BIOS) {
		vm.Refusef("invalid firmware %.40q: expected bios or efi", name)
	}
}

// vmxValue removes the quotes and a comment, and decodes escapes such as "|22".
func vmxValue(s string) string {
	s, quoted := strings.CutPrefix(strings.TrimSpace(s), `"`)
	if quoted {
		s, _, _ = strings.Cut(s, `"`)
	} else {
		s, _, _ = strings.Cut(s, "#")
	}
	var b []byte
	for i := 0; i < len(s); i++ {
		c := s[i]
		if c == '|' && i+2 < len(s) {
			if code, err := strconv.ParseUint(s[i+1:i+3], 16, 8); err == nil {
				c, i = byte(code), i+2
			}
		}
		b = append(b, c)
	}
	return strings.ToValidUTF8(strings.TrimSpace(string(b)), "?")
}

// devices returns the names of the present devices, with "ethernet2" before "ethernet10".
func (x vmx) devices() (names []string) {
	for key := range x {
		if name, ok := strings.CutSuffix(key, ".present"); ok && isTrue(x[key]) {
			names = append(names, name)
		}
	}
	slices.SortFunc(names, func(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) })
	return names
}

func (x vmx) addDevice(vm *VM, name string) {
	get := func(key string) string { return x[name+"."+key] }
	controller, unit, isDrive := strings.Cut(name, ":")
	kind, index, _ := splitIndex(controller)
	switch {
	case isDrive && ControllerRank(kind) >= 0 && !isFalse(x[controller+".present"]):
		d := &Disk{Label: name, Controller: kind, Path: get("filename"), Format: "vmdk"}
		if kind == "scsi" {
			d.Controller = strings.ToLower(cmp.Or(x[controller+".virtualdev"], "buslogic"))
		}
		if position, _ := strconv.Atoi(unit); x.isDisk(vm, name) {
			if rest, ok := strings.CutPrefix(d.Path, "/vmfs/volumes/"); ok {
				d.Datastore, _, _ = strings.Cut(rest, "/")
			}
			vm.AddDisk(d, ControllerRank(kind), index, position)
		}
	case kind == "ethernet":
		mac := cmp.Or(get("generatedaddress"), get("address"))
		if strings.EqualFold(get("addresstype"), "static") {
			mac = cmp.Or(get("address"), mac)
		}
		network := cmp.Or(get("networkname"), get("dvs.portgroupid"), get("opaquenetwork.id"))
		if connection := strings.ToLower(get("connectiontype")); connection == "custom" {
			network = cmp.Or(network, get("vnet"), connection)
		} else {
			network = cmp.Or(network, connection, "bridged")
		}
		vm.AddNIC(&NIC{Label: name, MAC: mac, Model: cmp.Or(get("virtualdev"), "vlance"), Network: network, Disconnected: isFalse(get("startconnected"))})
	case kind == "pcipassthru":
		vm.Omit("passthrough device", name)
	case kind == "serial" || kind == "parallel":
		vm.Omit(kind+" port", name)
	case kind == "nvdimm" && !isDrive:
		vm.Omit("persistent memory", name)
	case name == "sound":
		vm.Omit("sound card", "")
	case kind == "sharedfolder":
		vm.Omit("shared folder", get("guestname"))
	}
}

// isDisk reports whether a drive is a virtual hard disk, and notes what it loses.
func (x vmx) isDisk(vm *VM, name string) bool {
	kind, file := strings.ToLower(x[name+".devicetype"]), x[name+".filename"]
	switch controller, _, _ := strings.Cut(name, ":"); {
	case strings.Contains(kind, "cdrom") || strings.HasSuffix(strings.ToLower(file), ".iso"):
		if strings.HasSuffix(strings.ToLower(file), ".iso") {
			vm.Omit("CD-ROM image", file)
		}
		return false
	case !strings.HasSuffix(strings.ToLower(file), ".vmdk") && (file == "" || kind != "" && !strings.HasSuffix(kind, "disk")):
		vm.Omit("host device at", name)
		return false
	case strings.EqualFold(x[name+".sharing"], "multi-writer") || !strings.EqualFold(cmp.Or(x[controller+".sharedbus"], "none"), "none"):
		vm.NoteShared(name)
	}
	if strings.Contains(strings.ToLower(x[name+".mode"]), "nonpersistent") {
		vm.Notef("Disk %s keeps its changes, which the source discards.", name)
	}
	return true
}

// NoteShared notes a disk that several VMs use.
func (vm *VM) NoteShared(label string) {
	vm.Notef("Disk %.80s is shared with other VMs. The imported VM gets a copy of its own.", label)
}

func (x vmx) setBootOrder(vm *VM) {
	list := func(key string) []string {
		return strings.FieldsFunc(strings.ToLower(x[key]), func(r rune) bool { return r == ',' || r == ' ' })
	}
	devices := list("bios.bootorder")
	if !slices.Contains(devices, "hdd") {
		devices = append(devices, "hdd")
	}
	at := slices.Index(devices, "hdd")
	disks := list("bios.hddorder")
	if len(disks) == 0 && len(vm.Disks) > 0 && slices.ContainsFunc(vm.NICs, func(n *NIC) bool { return slices.Contains(devices, n.Label) }) {
		disks = []string{vm.Disks[0].Label}
	}
	vm.SetBootOrder(slices.Concat(devices[:at], disks, devices[at:]))
}
