// Package vmdef parses the VM definitions of other hypervisors into one model. It opens no files.
package vmdef

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/google/uuid"

	"github.com/berthd/berth/problem"
)

const (
	// MaxBytes is the maximum size of a definition.
	MaxBytes = 4 << 20
	// maxDevices bounds the work for a definition. A VM can have far fewer disks and NICs.
	maxDevices = 512
)

// Values of VM.Firmware.
const (
	BIOS       = "bios"
	UEFI       = "uefi"
	SecureBoot = "secure-boot"
)

// VM is a VM as its source defines it.
type VM struct {
	Name string
	// Arch is "amd64" or "arm64".
	Arch      string
	Windows   bool
	CPUs      uint32
	MemoryMiB uint64
	Firmware  string
	TPM       bool
	// UUID is the one that the guest sees, or empty.
	UUID string
	// I440FX is set for QEMU's older chipset.
	I440FX bool
	// Disks and NICs are in the order in which the guest finds them.
	Disks []*Disk
	NICs  []*NIC
	// Notes describes the settings that an import loses, and Obstacles those that prevent it.
	Notes, Obstacles []string
}

// Disk is a hard disk.
type Disk struct {
	// Label is the source's name for the disk, such as "scsi0:1".
	Label string
	// Controller is "virtio", "virtio-scsi", "sata", "nvme", "ide", or another name in lower case.
	Controller string
	// Path names the image as the source does. It is empty for a blank disk.
	Path string
	// Protocol, such as "rbd", is set if Path names an image on a server.
	Protocol string
	// Format is empty if the source does not specify it.
	Format    string
	Datastore string
	// Bytes is 0 if the source does not specify the size.
	Bytes int64
	// Boot is the position in the boot order from 1, or 0.
	Boot uint32
	// Gzip and Chunked describe how an OVF stores the image.
	Gzip, Chunked bool
	// Layered is set once the image is known to have a parent, and Raw once it is known to have no header.
	Layered, Raw bool

	// position orders the disks.
	position []int
}

// NIC is a network interface.
type NIC struct {
	Label string
	// MAC is in canonical form, or empty.
	MAC string
	// Model is in lower case.
	Model   string
	Network string
	// Addresses and Gateways are those that the source knows the guest to have.
	Addresses, Gateways []string
	Boot                uint32
	Disconnected        bool
}

func invalid(format string, args ...any) *problem.Error {
	return problem.New(problem.Invalid, "", format, args...)
}

// Notef adds a note.
func (vm *VM) Notef(format string, args ...any) { addOnce(&vm.Notes, fmt.Sprintf(format, args...)) }

// Refusef adds an obstacle.
func (vm *VM) Refusef(format string, args ...any) {
	addOnce(&vm.Obstacles, fmt.Sprintf(format, args...))
}

func addOnce(list *[]string, text string) {
	if len(*list) < maxDevices && !slices.Contains(*list, text) {
		*list = append(*list, text)
	}
}

// Omit notes a device that the imported VM lacks.
func (vm *VM) Omit(kind, name string) {
	vm.Notef("The %s is not imported.", strings.TrimSpace(fmt.Sprintf("%s %.200s", kind, name)))
}

// AddDisk adds a disk. position, such as its controller and unit, determines the order.
func (vm *VM) AddDisk(d *Disk, position ...int) {
	d.position, vm.Disks = position, append(vm.Disks, d)
}

// AddNIC adds a NIC with a MAC address in any notation.
func (vm *VM) AddNIC(n *NIC) {
	raw, err := hex.DecodeString(strings.NewReplacer(":", "", "-", "", ".", "").Replace(n.MAC))
	if n.MAC != "" && (err != nil || len(raw) != 6 || raw[0]&1 != 0) {
		vm.Refusef("NIC %.80s has the invalid MAC address %.80q", n.Label, n.MAC)
	}
	if n.MAC = ""; len(raw) == 6 && slices.Max(raw) > 0 {
		n.MAC = net.HardwareAddr(raw).String()
	}
	n.Model, vm.NICs = strings.ToLower(n.Model), append(vm.NICs, n)
}

// SetUUID sets the UUID from any notation.
func (vm *VM) SetUUID(text string) {
	id, err := uuid.Parse(strings.NewReplacer(" ", "", "-", "", "{", "", "}", "").Replace(text))
	if err == nil {
		vm.UUID = id.String()
	} else if text != "" {
		vm.Refusef("invalid UUID %.80q", text)
	}
}

// SetVMwareUUID is SetUUID for VMware's BIOS UUID. From hardware version 13, such as "vmx-13", the guest reads its
// first three fields in the opposite byte order.
func (vm *VM) SetVMwareUUID(text, hardware string) {
	vm.SetUUID(text)
	version, _ := strconv.Atoi(strings.TrimPrefix(append(strings.Fields(strings.ToLower(hardware)), "")[0], "vmx-"))
	if id, err := uuid.Parse(vm.UUID); err == nil && version >= 13 {
		slices.Reverse(id[0:4])
		slices.Reverse(id[4:6])
		slices.Reverse(id[6:8])
		vm.Notef("VMware lists the UUID as %s. The guest reads its first three fields in the opposite byte order, and keeps that value.", vm.UUID)
		vm.UUID = id.String()
	}
}

// SetGuest sets the operating system and architecture from a name such as "windows9_64Guest" or "arm-ubuntu-64".
func (vm *VM) SetGuest(name string) {
	name = strings.ToLower(name)
	for word := range strings.FieldsFuncSeq(name, func(r rune) bool { return strings.ContainsRune(" -_", r) }) {
		vm.Windows = vm.Windows || strings.HasPrefix(word, "win") || word == "longhorn"
		if word == "arm" || strings.Contains(word, "arm64") || word == "aarch64" {
			vm.Arch = "arm64"
		}
	}
}

// number parses a count, and records an obstacle if that fails. Empty text means fallback.
func (vm *VM) number(what, text string, fallback uint64) uint64 {
	if text == "" {
		return fallback
	}
	n, err := strconv.ParseUint(text, 10, 62)
	if err != nil {
		vm.Refusef("invalid %s %.80q: expected a whole number", what, text)
	}
	return n
}

func (vm *VM) setCPUs(n uint64) { vm.CPUs = uint32(min(n, 1<<31)) }

// Finish applies defaults, and orders the disks.
func (vm *VM) Finish() error {
	if len(vm.Disks) > maxDevices || len(vm.NICs) > maxDevices {
		return invalid("the VM has more than %d disks or NICs", maxDevices)
	}
	if vm.Arch = cmp.Or(vm.Arch, "amd64"); vm.Arch == "arm64" {
		if vm.Firmware == SecureBoot {
			vm.Notef("Secure Boot is off, because it is not available on arm64.")
		}
		vm.Firmware = UEFI
	}
	vm.Firmware = cmp.Or(vm.Firmware, BIOS)
	slices.SortStableFunc(vm.Disks, func(a, b *Disk) int { return slices.Compare(a.position, b.position) })
	if len(vm.Disks) == 0 {
		vm.Refusef("the VM has no disk")
	}
	if vm.CPUs == 0 || vm.MemoryMiB == 0 {
		vm.Refusef("the definition lacks the number of CPUs or the size of the memory")
	}
	return nil
}

// ControllerRank orders the kinds of controllers in a VMware VM: "scsi", "nvme", "sata" and "ide".
func ControllerRank(kind string) int {
	return slices.Index([]string{"scsi", "nvme", "sata", "ide"}, kind)
}

// SetBootOrder numbers the disks and NICs with these labels, and ignores other labels.
func (vm *VM) SetBootOrder(labels []string) {
	positions, next := map[string]*uint32{}, uint32(1)
	for _, d := range vm.Disks {
		positions[d.Label] = &d.Boot
	}
	for _, n := range vm.NICs {
		positions[n.Label] = &n.Boot
	}
	for _, label := range labels {
		if p := positions[label]; p != nil && *p == 0 {
			*p, next = next, next+1
		}
	}
}

// splitIndex splits a name such as "scsi10" into its kind and its number.
func splitIndex(name string) (kind string, index int, ok bool) {
	kind = strings.TrimRight(name, "0123456789")
	index, err := strconv.Atoi(name[len(kind):])
	return kind, index, err == nil
}

func isTrue(s string) bool {
	return slices.Contains([]string{"true", "yes", "on", "1"}, strings.ToLower(s))
}

func isFalse(s string) bool {
	return slices.Contains([]string{"false", "no", "off", "0"}, strings.ToLower(s))
}
