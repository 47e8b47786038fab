package vmdef

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// proxmox holds the current settings of a Proxmox VM.
type proxmox map[string]string

// proxmoxBuses is in the order in which Proxmox looks for a boot disk.
var proxmoxBuses = []string{"ide", "scsi", "virtio", "sata"}

// ParseProxmox parses a file of /etc/pve/qemu-server, or the output of qm config.
func ParseProxmox(data []byte) (*VM, error) {
	text, err := Decode(data)
	if err != nil {
		return nil, err
	}
	vm, c, current := &VM{}, proxmox{}, true
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		key, value, ok := strings.Cut(line, ":")
		switch section := strings.ToLower(line); {
		case section == "[pending]":
			current = false
			vm.Notef("The pending changes are not imported.")
		case strings.HasPrefix(line, "["):
			if current = false; !strings.HasPrefix(section, "[special:") {
				vm.NoteSnapshots()
			}
		case ok && current && !strings.HasPrefix(line, "#"):
			value, _, _ = strings.Cut(value, " #")
			c[strings.ToLower(strings.TrimSpace(key))] = strings.TrimSpace(value)
		}
	}
	switch {
	case c["rootfs"] != "":
		return nil, invalid("the file defines a container, not a VM")
	case c["memory"]+c["cores"]+c["smbios1"]+c["ostype"]+c["boot"]+c["bootdisk"]+c["scsihw"] == "":
		return nil, invalid("the file is not the configuration of a Proxmox VM")
	}
	c.setMachine(vm)
	keys := slices.SortedFunc(maps.Keys(c), func(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) })
	for _, key := range keys {
		c.addDevice(vm, key)
	}
	if err := vm.Finish(); err != nil {
		return nil, err
	}
	c.setBootOrder(vm)
	return vm, nil
}

// NoteSnapshots notes that the source has snapshots.
func (vm *VM) NoteSnapshots() { vm.Notef("The snapshots are not imported, only the current state.") }

// options parses a setting such as "local:100/disk.raw,size=8G". The option without a name is called first.
func (c proxmox) options(key, first string) map[string]string {
	all := map[string]string{}
	for option := range strings.SplitSeq(c[key], ",") {
		name, value, ok := strings.Cut(option, "=")
		if !ok {
			name, value = first, option
		}
		if value = strings.TrimSpace(value); ok || value != "" {
			all[strings.ToLower(strings.TrimSpace(name))] = value
		}
	}
	return all
}

func (c proxmox) setMachine(vm *VM) {
	vm.Name, vm.TPM = c["name"], c["tpmstate0"] != ""
	vm.Windows = strings.HasPrefix(strings.ToLower(c["ostype"]), "w")
	vm.I440FX = !strings.Contains(strings.ToLower(c["machine"]), "q35")
	vm.setCPUs(vm.number("vcpus", c["vcpus"], min(vm.number("cores", c["cores"], 1), 1<<20)*min(vm.number("sockets", c["sockets"], 1), 1<<20)))
	vm.MemoryMiB = vm.number("memory", c.options("memory", "current")["current"], 512)
	vm.SetUUID(c.options("smbios1", "")["uuid"])
	if strings.EqualFold(c["arch"], "aarch64") {
		vm.Arch, vm.I440FX = "arm64", false
	}
	if strings.EqualFold(c["bios"], "ovmf") {
		if vm.Firmware = UEFI; isTrue(c.options("efidisk0", "file")["pre-enrolled-keys"]) {
			vm.Firmware = SecureBoot
		}
	} else if !strings.EqualFold(cmp.Or(c["bios"], "seabios"), "seabios") {
		vm.Refusef("invalid bios %.40q: expected seabios or ovmf", c["bios"])
	}
	if vm.TPM && !strings.EqualFold(c.options("tpmstate0", "file")["version"], "v2.0") {
		vm.Notef("The TPM 1.2 becomes a TPM 2.0.")
	}
	if c["args"] != "" {
		vm.Notef("The custom QEMU arguments are not imported.")
	}
	if c["vmstate"] != "" {
		vm.Notef("The VM is hibernated. Its memory is not imported, so the guest boots as after a power failure.")
	}
}

func (c proxmox) addDevice(vm *VM, key string) {
	kind, index, ok := splitIndex(key)
	switch {
	case !ok:
	case slices.Contains(proxmoxBuses, kind):
		c.addDrive(vm, key, kind, index)
	case kind == "net":
		c.addNIC(vm, key, index)
	case kind == "hostpci" || kind == "usb":
		vm.Omit("passthrough device", key+" ("+c[key]+")")
	case kind == "unused":
		vm.Omit("unused disk", c[key])
	case kind == "virtiofs":
		vm.Omit("shared folder", c[key])
	case kind == "audio":
		vm.Omit("sound card", "")
	}
}

func (c proxmox) addDrive(vm *VM, key, bus string, index int) {
	o := c.options(key, "file")
	volume := cmp.Or(o["file"], o["volume"])
	isCD := strings.EqualFold(o["media"], "cdrom") || volume == "cdrom"
	switch {
	case strings.HasSuffix(strings.TrimSuffix(strings.TrimSuffix(volume, ".qcow2"), ".raw"), "cloudinit"):
		vm.Notef("The cloud-init drive is not imported. The guest keeps the settings that it has stored.")
		return
	case volume == "none" || volume == "cdrom" || volume == "":
		return
	case isCD:
		vm.Omit("CD-ROM image", volume)
		return
	}
	d := &Disk{Label: key, Controller: bus, Path: volume, Format: strings.ToLower(o["format"])}
	if storage, name, ok := strings.Cut(volume, ":"); ok && !strings.HasPrefix(volume, "/") {
		d.Datastore, d.Path = storage, name
	}
	if bus == "scsi" {
		if d.Controller = strings.ToLower(cmp.Or(c["scsihw"], "lsi")); strings.HasPrefix(d.Controller, "virtio-scsi") {
			d.Controller = "virtio-scsi"
		}
	}
	quantity := strings.TrimRight(o["size"], "KMGTkmgtiBb")
	d.Bytes = vm.bytes("size of disk "+key, quantity, cmp.Or(o["size"][len(quantity):], "b"), 1024)
	if isTrue(o["shared"]) {
		vm.NoteShared(key)
	}
	vm.AddDisk(d, slices.Index(proxmoxBuses, bus), index)
}

func (c proxmox) addNIC(vm *VM, key string, index int) {
	o := c.options(key, "model")
	n := &NIC{Label: key, Model: o["model"], MAC: o["macaddr"], Network: cmp.Or(o["bridge"], "user"), Disconnected: isTrue(o["link_down"])}
	for _, name := range slices.Sorted(maps.Keys(o)) { // the short form is MODEL=MAC
		if name != "macaddr" && strings.Count(o[name], ":") > 1 {
			n.Model, n.MAC = name, o[name]
		}
	}
	if o["tag"] != "" {
		n.Network += "." + o["tag"]
	}
	if o["trunks"] != "" {
		vm.Notef("The VLAN trunks of NIC %s are not imported.", key)
	}
	if isTrue(o["firewall"]) {
		vm.Notef("The firewall rules are not imported. Use security groups.")
	}
	ip := c.options("ipconfig"+strconv.Itoa(index), "")
	for _, text := range []string{ip["ip"], ip["ip6"]} {
		if prefix, err := netip.ParsePrefix(text); err == nil { // otherwise it is dynamic
			n.Addresses = append(n.Addresses, prefix.Addr().String())
		}
	}
	n.Gateways = strings.Fields(ip["gw"] + " " + ip["gw6"])
	vm.AddNIC(n)
}

func (c proxmox) setBootOrder(vm *VM) {
	o := c.options("boot", "legacy")
	if order, ok := o["order"]; ok {
		vm.SetBootOrder(strings.FieldsFunc(strings.ToLower(order), func(r rune) bool { return r == ';' || r == ' ' }))
		return
	}
	var labels []string
	for _, letter := range cmp.Or(strings.ToLower(o["legacy"]), "cdn") {
		if letter == 'c' && len(vm.Disks) > 0 {
			labels = append(labels, cmp.Or(strings.ToLower(c["bootdisk"]), vm.Disks[0].Label))
		}
		for _, n := range vm.NICs {
			if letter == 'n' {
				labels = append(labels, n.Label)
			}
		}
	}
	vm.SetBootOrder(labels)
}
