package machine

import (
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func intel(bits uint32, features string) *berthv1.VMCPU {
	return &berthv1.VMCPU{Vendor: "GenuineIntel", AddressBits: bits, Features: strings.Fields(features)}
}

// inMixedPool returns a modern VM on a host that is newer than another of its pool.
func inMixedPool() *Input {
	in := plain()
	modern(in)
	in.Host.KVM, in.Host.CPU, in.SharedCPU = true, intel(52, "amx-tile avx2 vmx vmx-pml"), intel(46, "avx2 vmx")
	in.Host.KnownFeatures, in.Config.Cpu = strings.Fields("amx-tile avx2 svm vmx vmx-pml"), &berthv1.QemuCpu{}
	return in
}

func TestVMStartsWithSharedFeatures(t *testing.T) {
	const noNesting, bits = ",vmx=off,svm=off", ",host-phys-bits=on,host-phys-bits-limit=46"
	for want, change := range map[string]change{
		"host" + noNesting + ",-amx-tile" + bits:     func(*Input) {},
		"host,vmx=on,-amx-tile,-vmx-pml" + bits:      func(in *Input) { in.Config.Cpu.Nested = true },
		"Icelake-Server" + noNesting + bits:          func(in *Input) { in.Config.Cpu.Model = "Icelake-Server" },
		"host,-svm,vmx=off" + bits:                   func(in *Input) { in.Config.Cpu.Model = "host,-svm" },
		"Icelake-Server,+vmx,phys-bits=42,svm=off":   func(in *Input) { in.Config.Cpu.Model = "Icelake-Server,+vmx,phys-bits=42" },
		"host" + noNesting + ",host-phys-bits=on":    func(in *Input) { in.SharedCPU = nil },
		"max" + noNesting + ",min-xlevel=0x8000000a": func(in *Input) { in.Config.Accel = "tcg" },
		"host": func(in *Input) { in.Hardware = Hardware{} },
	} {
		in := inMixedPool()
		change(in)
		if m, err := Build(*in); err != nil {
			t.Errorf("%s: %v", want, err)
		} else if m.CPUOption() != want {
			t.Errorf("got %s, want %s", m.CPUOption(), want)
		}
	}
}

func TestIncomingVMKeepsItsCPU(t *testing.T) {
	for source, want := range map[string]string{
		"host": "host,-amx-tile,-vmx,-vmx-pml,host-phys-bits-limit=43",
		"host,vmx=off,-only-in-newer-qemu,-amx-tile,host-phys-bits-limit=46": "host,vmx=off,-amx-tile,-vmx-pml,host-phys-bits-limit=43",
		"Haswell,-sse4_2,host-phys-bits=on":                                  "Haswell,-sse4_2,host-phys-bits=on,host-phys-bits-limit=43",
	} {
		m := &Machine{Binary: "qemu-system-x86_64", Accel: "kvm", Args: []string{"-cpu", source}}
		if m.KeepCPU(intel(43, "avx2"), &inMixedPool().Host); m.CPUOption() != want {
			t.Errorf("got %s, want %s", m.CPUOption(), want)
		}
	}
}
