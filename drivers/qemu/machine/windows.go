package machine

import (
	"slices"
	"strings"
)

// hyperV lists the enlightenments for Windows guests. None depends on the host's CPU or prevents
// live migration. QEMU's docs/system/i386/hyperv.rst describes them and their dependencies.
var hyperV = []string{
	"hv-relaxed=on", "hv-vapic=on", "hv-spinlocks=0x1fff", "hv-vpindex=on", "hv-runtime=on", "hv-time=on",
	"hv-synic=on", "hv-stimer=on", "hv-tlbflush=on", "hv-ipi=on",
}

func (b *builder) windows() bool { return b.in.Config.GetOs() == "windows" }

// enlightenments returns the suffix of the CPU model for a Windows guest. Only KVM on x86 provides
// them. A flag that cpu.model already sets is left out.
func (b *builder) enlightenments() (suffix string) {
	if !b.windows() || b.choice.Accel != "kvm" || b.choice.Arch != "amd64" {
		return ""
	}
	flags, cpu := slices.Clone(hyperV), b.in.Config.GetCpu()
	if b.in.Hardware.Modern() {
		flags = append(flags, "hv-frequencies=on")
		if !setsFlag(cpu.GetModel(), "hv-stimer") { // which it depends on
			flags = append(flags, "hv-stimer-direct=on")
		}
	}
	if cpu.GetNested() && b.intelKVM() {
		flags = append(flags, "hv-evmcs=on") // without it, a guest that runs under its own Hyper-V is slow or hangs
	}
	for _, flag := range flags {
		if name, _, _ := strings.Cut(flag, "="); !setsFlag(cpu.GetModel(), name) {
			suffix += "," + flag
		}
	}
	return suffix
}

// clockBase returns the -rtc option for the guest. Windows reads the hardware clock as local time.
func (b *builder) clockBase() string {
	if b.windows() {
		return "base=localtime"
	}
	return "base=utc"
}
