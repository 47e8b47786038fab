package machine

import (
	"cmp"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Hardware is what a VM keeps of its virtual hardware from one boot to the next. Its fields are those of
// berthv1.VMHardware. The zero value is the original hardware with the host's newest machine type.
type Hardware struct {
	Version      uint32 `json:"version,omitempty"`
	Type         string `json:"type,omitempty"`
	GenerationID string `json:"generation_id,omitempty"`
	RewindTimeMs int64  `json:"rewind_time_ms,omitempty"`
	Accel        string `json:"accel,omitempty"`
}

// Modern reports whether the hardware is newer than the original one.
func (h Hardware) Modern() bool { return h.Version > berthv1.OriginalHardware }

// With returns the hardware after the upgrades that a config asks for. A VM that has no machine type of the
// config's chipset gets the one in shared, or else the host's newest.
func (h Hardware) With(config *berthv1.QemuConfig, host *Host, shared []string) Hardware {
	h.Version = cmp.Or(config.GetHardwareVersion(), h.Version, berthv1.OriginalHardware)
	arch := cmp.Or(config.GetArch(), host.Arch)
	chipset := berthv1.Chipset(config.GetMachine(), arch)
	if version := config.GetMachineVersion(); version != "" {
		h.Type = berthv1.MachineType(chipset, version)
		return h
	}
	for _, h.Type = range slices.Concat([]string{h.Type}, shared, []string{host.Guests[arch].Machines[chipset]}) {
		if c, _ := berthv1.SplitMachineType(h.Type); c == chipset {
			break
		}
	}
	return h
}

// CheckType fails if no QEMU of the host has a versioned machine type.
func (h *Host) CheckType(machineType string) error {
	for _, g := range h.Guests {
		if slices.Contains(g.Types, machineType) {
			return nil
		}
	}
	return invalid("machine_version", "the node's QEMU lacks the VM's machine type %.40q", machineType).
		WithRemedy("upgrade QEMU, or set machine_version to a version that it has")
}

// generationOption starts the value of the -global option that holds the generation ID. The ID is not a property
// of the -device option, because a Layout must not depend on it.
const generationOption = "driver=vmgenid,property=guid,value="

// platformDevices emits the generation ID, and the settings of the chipset's power management and timers.
func (b *builder) platformDevices() {
	if !b.modernPC() {
		return
	}
	power := map[string]string{"q35": "ICH9-LPC", "pc": "PIIX4_PM"}[b.board.kind]
	if b.choice.Firmware != "secure-boot" { // which already disables it
		b.flag("global", "driver="+power, "property=disable_s3", "value=1")
	}
	b.flag("global", "driver="+power, "property=disable_s4", "value=1")
	if b.windows() && b.choice.Accel == berthv1.AccelKVM {
		b.flag("global", "driver=kvm-pit", "property=lost_tick_policy", "value=discard")
	}
	// The firmware tells QEMU where the guest reads the ID, which qboot cannot do.
	if id := b.in.Hardware.GenerationID; id != "" && b.choice.Firmware != "none" {
		b.raw("global", generationOption+id)
		b.device(props{{"driver", "vmgenid"}, {"id", "generation"}})
	}
}

// modernPC reports whether the VM is a q35 or a pc with modern hardware.
func (b *builder) modernPC() bool {
	return b.in.Hardware.Modern() && (b.board.kind == "q35" || b.board.kind == "pc")
}

// nesting returns the suffix of the CPU model that shows or hides hardware virtualization. With the original
// hardware, a guest sees whatever its CPU model has.
func (b *builder) nesting() string {
	cpu := b.in.Config.GetCpu()
	set := func(flag, value string) string {
		if setsFlag(cpu.GetModel(), flag) {
			return ""
		}
		return "," + flag + "=" + value
	}
	switch {
	case b.choice.Arch != "amd64":
		return ""
	case cpu.GetNested() && b.intelKVM():
		return set("vmx", "on")
	case cpu.GetNested():
		return set("svm", "on") // which QEMU can also emulate
	case b.in.Hardware.Modern() && b.choice.Accel == berthv1.AccelTCG:
		// The model "max" has the extended CPUID leaves only because of SVM, and guests malfunction without them.
		return set("vmx", "off") + set("svm", "off") + set("min-xlevel", "0x8000000a")
	case b.in.Hardware.Modern():
		return set("vmx", "off") + set("svm", "off")
	}
	return ""
}

func (b *builder) intelKVM() bool { return b.choice.Accel == berthv1.AccelKVM && !b.in.Host.AMD }

// setsFlag reports whether a CPU model, such as "EPYC,+svm,pmu=off", turns a flag on or off.
func setsFlag(model, flag string) bool {
	return slices.ContainsFunc(strings.Split(model, ",")[1:], func(item string) bool {
		name, _, _ := strings.Cut(strings.TrimLeft(item, "+-"), "=")
		return strings.ReplaceAll(name, "_", "-") == flag
	})
}

// Rebase changes the machine type and the generation ID of a VM that is about to be launched again.
func (m *Machine) Rebase(h Hardware) {
	for _, o := range options(m.Args) {
		switch {
		case o[0] == "-machine":
			o[1] = h.Type + strings.TrimPrefix(o[1], m.Type)
		case o[0] == "-global" && strings.HasPrefix(o[1], generationOption):
			o[1] = generationOption + h.GenerationID
		}
	}
	m.Type = h.Type
}
