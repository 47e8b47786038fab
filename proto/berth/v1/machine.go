package berthv1

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
)

// Attributes of a machine's node that placement depends on.
const (
	// MachineAttribute is the machine's ID.
	MachineAttribute = "machine.id"
	// MachineOwnerAttribute is the MachineOwner.Key of the group whose data is on the disks.
	MachineOwnerAttribute = "machine.owner"
	// MachineUnavailableAttribute holds the reason why the machine accepts no placements.
	MachineUnavailableAttribute = "machine.unavailable"
	// MachineNetworkAttribute is the physical network of a machine whose switch port can be moved,
	// and otherwise the PhysicalSegment that it is on.
	MachineNetworkAttribute = "machine.network"
)

// BootVirtualMedia is the MachineSpec.boot_method of a machine that boots from a virtual CD.
const BootVirtualMedia = "virtual-media"

// IsMachine reports whether the node is a bare-metal machine.
func (x *Node) IsMachine() bool { return x.GetAttributes()[MachineAttribute] != "" }

// Public returns a copy without credentials, conductor state and console output.
func (x *Machine) Public() *Machine {
	m := proto.CloneOf(x)
	m.Credential, m.DataNamespace = nil, ""
	if m.Quarantine != nil {
		m.Quarantine.Console = nil
	}
	for _, op := range []*MachineOperation{m.Operation, m.LastOperation} {
		if p := op.GetProgress(); p != nil {
			p.Nonce, p.State = "", nil
		}
	}
	return m
}

// Busy reports whether the machine has an operation that its conductor should execute.
func (x *Machine) Busy() bool {
	return x.GetOperation() != nil && x.GetQuarantine() == nil && x.GetMaintenance() == ""
}

// Collision returns an error if another machine has the same name, BMC, boot MAC address,
// static boot address or switch port.
func (x *Machine) Collision(other *Machine) error {
	a, b := x.GetSpec(), other.GetSpec()
	switch {
	case x.GetId() == other.GetId():
	case x.GetName() == other.GetName():
		return fmt.Errorf("machine %s already exists", x.GetName())
	case a.GetBmc() == b.GetBmc() && a.GetZone() == b.GetZone():
		return fmt.Errorf("BMC %s already belongs to machine %s", a.GetBmc(), other.GetName())
	case a.GetBootMac() != "" && a.GetBootMac() == b.GetBootMac():
		return fmt.Errorf("MAC address %s already belongs to machine %s", a.GetBootMac(), other.GetName())
	case a.bootIP() != "" && a.bootIP() == b.bootIP() && a.GetZone() == b.GetZone():
		return fmt.Errorf("boot address %s already belongs to machine %s", a.bootIP(), other.GetName())
	case a.GetSwitch() != "" && a.GetSwitch() == b.GetSwitch() && a.GetSwitchPort() == b.GetSwitchPort() && a.GetZone() == b.GetZone():
		return fmt.Errorf("port %s of switch %s already belongs to machine %s", a.GetSwitchPort(), a.GetSwitch(), other.GetName())
	}
	return nil
}

func (x *MachineSpec) bootIP() string {
	ip, _, _ := strings.Cut(x.GetBootAddress(), "/")
	return ip
}

// PhysicalSegment returns the name of one VLAN of a physical network, such as "dc/200".
func PhysicalSegment(physical string, vlan uint32) string {
	return fmt.Sprintf("%s/%d", physical, vlan)
}

// MachineNetworkRefuses returns why a machine with a MachineNetworkAttribute cannot join a
// PhysicalSegment, or "".
func MachineNetworkRefuses(attribute, segment string) string {
	physical, vlan, _ := strings.Cut(segment, "/")
	switch own, _, fixed := strings.Cut(attribute, "/"); {
	case physical == "":
		return "a machine can join only a flat or VLAN network"
	case own != physical:
		return "machine is not connected to the physical network " + physical
	case fixed && attribute != segment:
		return "machine has no switch port to move to VLAN " + vlan
	}
	return ""
}

// ParseFingerprint returns a certificate's SHA-256 fingerprint in the format of
// MachineSpec.tls_fingerprint. It accepts either case, and colons between the bytes.
func ParseFingerprint(text string) (string, error) {
	digits := strings.TrimPrefix(strings.ToLower(strings.TrimSpace(text)), "sha256:")
	digits = strings.ReplaceAll(strings.TrimPrefix(digits, "sha256 fingerprint="), ":", "")
	if sum, err := hex.DecodeString(digits); err != nil || len(sum) != sha256.Size {
		return "", fmt.Errorf("invalid fingerprint %.100q: expected the 64 hexadecimal digits of a SHA-256 hash", text)
	}
	return "sha256:" + digits, nil
}

// Destructive reports whether the operation may write to a disk.
func (x *MachineOperation) Destructive() bool {
	return x.GetKind() == MachineOperation_clean || x.GetKind() == MachineOperation_deploy
}

// Key identifies the owner's group without revealing its name. It is empty if x is nil.
func (x *MachineOwner) Key() string {
	if x == nil {
		return ""
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q%q%q", x.GetNamespace(), x.GetJob(), x.GetGroup()))
	return hex.EncodeToString(sum[:16])
}

// Instance returns the instance's name, such as "db.main[0]".
func (x *MachineOwner) Instance() string {
	return fmt.Sprintf("%s.%s[%d]", x.GetJob(), x.GetGroup(), x.GetIndex())
}

// Same reports whether x and other describe the same physical disk.
func (x *MachineDisk) Same(other *MachineDisk) bool {
	if x == nil || other == nil {
		return false
	}
	identified := x.GetSerial() != "" || x.GetWwn() != ""
	return x.GetSerial() == other.GetSerial() && x.GetWwn() == other.GetWwn() && x.GetSizeBytes() == other.GetSizeBytes() &&
		(identified || x.GetPath() == other.GetPath())
}

// Label returns the disk's name, identity and size, such as "sda (S/N S64F, 894.3 GiB)".
func (x *MachineDisk) Label() string {
	id := "path " + x.GetPath()
	if x.GetSerial() != "" {
		id = "S/N " + x.GetSerial()
	} else if x.GetWwn() != "" {
		id = "WWN " + x.GetWwn()
	}
	if x.GetSizeBytes() < 1<<30 {
		return fmt.Sprintf("%s (%s, %d MiB)", x.GetName(), id, x.GetSizeBytes()>>20)
	}
	return fmt.Sprintf("%s (%s, %.1f GiB)", x.GetName(), id, float64(x.GetSizeBytes())/(1<<30))
}

// MatchesAny reports whether a glob pattern matches the disk's serial, WWN or model.
func (x *MachineDisk) MatchesAny(patterns []string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool {
		return MatchGlob(p, x.GetSerial()) || MatchGlob(p, x.GetWwn()) || MatchGlob(p, x.GetModel())
	})
}

// MatchGlob is like path.Match, but treats "/" as an ordinary character. A malformed pattern
// matches nothing.
func MatchGlob(pattern, text string) bool {
	ok, _ := path.Match(strings.ReplaceAll(pattern, "/", "\x00"), strings.ReplaceAll(text, "/", "\x00"))
	return ok
}

// NodeDisk converts the disk to its form in a node's hardware inventory.
func (x *MachineDisk) NodeDisk() *Disk {
	return &Disk{Name: x.GetName(), Model: x.GetModel(), Serial: x.GetSerial(), Wwn: x.GetWwn(),
		SizeMib: x.GetSizeBytes() >> 20, Rotational: x.GetType() == "hdd", Cell: -1}
}

// MachineDiskTypeAttribute returns the node attribute that holds the type of the i-th disk.
func MachineDiskTypeAttribute(i int) string { return fmt.Sprintf("machine.disk.%d.type", i) }

// machineDisks is the inverse of NodeDisk. It restores only the fields that root disk hints need.
func machineDisks(n *Node) (disks []*MachineDisk) {
	for i, d := range n.GetHardware().GetDisks() {
		disks = append(disks, &MachineDisk{Name: d.GetName(), Model: d.GetModel(), Serial: d.GetSerial(), Wwn: d.GetWwn(),
			SizeBytes: d.GetSizeMib() << 20, Type: n.GetAttributes()[MachineDiskTypeAttribute(i)]})
	}
	return disks
}

func compareDisks(a, b *MachineDisk) int {
	return cmp.Or(cmp.Compare(a.GetSerial(), b.GetSerial()), cmp.Compare(a.GetWwn(), b.GetWwn()), cmp.Compare(a.GetPath(), b.GetPath()))
}
