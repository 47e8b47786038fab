package machine

import (
	"fmt"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Accel returns the accelerator that Host.CPU describes.
func (h *Host) Accel() string {
	if h.KVM {
		return berthv1.AccelKVM
	}
	return berthv1.AccelTCG
}

// Describes reports whether Host.CPU is what the host can offer to a VM.
func (h *Host) Describes(m *Machine) bool {
	return h.CPU != nil && m.Accel == h.Accel() && m.Binary == h.Guests[h.Arch].Binary
}

const addressLimit = "host-phys-bits-limit"

// portability returns the suffix of the CPU model that lets a modern x86 VM migrate within its node pool. A named
// model keeps its features. A VM with devices cannot migrate, and may need all address bits for them.
func (b *builder) portability() (suffix string) {
	if !b.in.Hardware.Modern() || b.choice.Arch != "amd64" {
		return ""
	}
	cpu, shared := b.in.Config.GetCpu(), b.in.SharedCPU
	if len(b.in.Devices) > 0 || !b.in.Host.Describes(&b.out) {
		shared = nil
	}
	if shared != nil && cpu.GetModel() == "" {
		for _, name := range b.in.Host.CPU.Beyond(shared) {
			if cpu.GetNested() || name != "svm" && !strings.HasPrefix(name, "vmx") { // which nesting has hidden
				suffix += ",-" + name
			}
		}
	}
	setsBits := func(flag string) bool { return setsFlag(cpu.GetModel(), flag) }
	if b.choice.Accel != berthv1.AccelKVM || slices.ContainsFunc([]string{"phys-bits", "host-phys-bits", addressLimit}, setsBits) {
		return suffix
	}
	suffix += ",host-phys-bits=on" // a named model would have 40 bits, for at most 1 TiB
	if bits := shared.GetAddressBits(); bits > 0 {
		suffix += fmt.Sprintf(",%s=%d", addressLimit, bits)
	}
	return suffix
}

// CPUOption returns the value of the VM's -cpu option.
func (m *Machine) CPUOption() string { return m.Args[slices.Index(m.Args, "-cpu")+1] }

// CPUModel returns the name of the VM's CPU model.
func (m *Machine) CPUModel() string {
	name, _, _ := strings.Cut(m.CPUOption(), ",")
	return name
}

// SetCPUOption replaces the flags of the VM's CPU model with those of an option for the same model. It ignores
// any other option.
func (m *Machine) SetCPUOption(option string) {
	if name, _, _ := strings.Cut(option, ","); name == m.CPUModel() {
		m.Args[slices.Index(m.Args, "-cpu")+1] = option
	}
}

// AdoptCPUOption sets a -cpu option that another host may have built. It omits hidden features that this host's
// QEMU does not know, because QEMU would reject their names, and cannot offer them.
func (m *Machine) AdoptCPUOption(option string, host *Host) {
	items := strings.Split(option, ",")
	if host.Describes(m) && host.Arch == "amd64" && (items[0] == "host" || items[0] == "max") {
		items = slices.DeleteFunc(items, func(item string) bool {
			name, hidden := strings.CutPrefix(item, "-")
			return hidden && !slices.Contains(host.KnownFeatures, name)
		})
	}
	m.SetCPUOption(strings.Join(items, ","))
}

// KeepCPU hides from an incoming x86 VM whatever this host's CPU has beyond the guest's. A named model gains
// nothing from the host, except address bits.
func (m *Machine) KeepCPU(guest *berthv1.VMCPU, host *Host) {
	if !host.Describes(m) || host.Arch != "amd64" {
		return
	}
	m.AdoptCPUOption(m.CPUOption(), host)
	items := strings.Split(m.CPUOption(), ",")
	if items[0] == "host" || items[0] == "max" {
		for _, name := range host.CPU.Beyond(guest) {
			if !setsFlag(m.CPUOption(), name) {
				items = append(items, "-"+name)
			}
		}
	}
	if bits := guest.GetAddressBits(); m.Accel == berthv1.AccelKVM && bits > 0 && bits < host.CPU.GetAddressBits() {
		items = slices.DeleteFunc(items, func(item string) bool { return strings.HasPrefix(item, addressLimit+"=") })
		items = append(items, fmt.Sprintf("%s=%d", addressLimit, bits)) // it has an effect only with host-phys-bits
	}
	m.SetCPUOption(strings.Join(items, ","))
}
