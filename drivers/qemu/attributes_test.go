package qemu

import (
	"maps"
	"strings"
	"testing"

	"github.com/berthd/berth/drivers/qemu/machine"
)

// The names must match those in berthv1.Task.ImpliedConstraints.
func TestAttributes(t *testing.T) {
	got := attributesOf(&machine.Host{
		Arch: "amd64", KVMReason: "none", TPM: true,
		Guests: map[string]machine.Guest{
			"amd64": {Version: "7.2.1", CPUModels: []string{"EPYC", "host", "max"}, Machines: map[string]string{"q35": "pc-q35-7.2", "pc": "pc-i440fx-7.2"}, Firmware: map[string]machine.Firmware{"uefi": {}}},
			"arm64": {Version: "7.2.1", Machines: map[string]string{"virt": "virt-7.2"}},
		},
	})
	want := map[string]string{
		"accel": "tcg", "kvm_reason": "none", "tpm": "true", "guests": "amd64,arm64", "cpu_models": "EPYC,max",
		"version": "7.2.1", "machines": "pc,q35", "firmware": "uefi",
		"version.amd64": "7.2.1", "machines.amd64": "pc,q35", "firmware.amd64": "uefi",
		"version.arm64": "7.2.1", "machines.arm64": "virt", "firmware.arm64": "",
	}
	if !maps.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

func TestParseCPUModels(t *testing.T) {
	const flags = "\nRecognized CPUID flags:\n  3dnow svm\n"
	for help, want := range map[string]string{
		"Available CPUs:\nx86 EPYC      (alias configured by machine type)\nx86 EPYC-v1   AMD EPYC Processor\n" + flags: "EPYC EPYC-v1",
		"Available CPUs:\n  EPYC-v4   AMD EPYC-v4 Processor\n  host      all supported host features\n" + flags:         "EPYC-v4 host",
		"Available CPUs:\n  cortex-a57\n  max\n": "cortex-a57 max",
		"":                                       "",
	} {
		if got := strings.Join(parseCPUModels(help), " "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
