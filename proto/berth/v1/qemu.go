package berthv1

import (
	"fmt"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
)

// qemuTraits describes the driver whose tasks are VMs.
type qemuTraits struct{ defaultTraits }

func (qemuTraits) newConfig() proto.Message { return &QemuConfig{} }

func (qemuTraits) migratesLive() bool { return true }

func (qemuTraits) images(x *Task) (refs []ImageRef) {
	config := x.GetConfig()
	add := func(path string, block *structpb.Struct, key string) {
		if text(block, key) != "" {
			refs = append(refs, ImageRef{Field: path + "." + key, Value: block.GetFields()[key], SetsArch: key == "image" && text(config, "arch") == ""})
		}
	}
	for _, key := range []string{"image", "kernel", "initrd"} {
		add("config", config, key)
	}
	for _, name := range []string{"disk", "disks", "cdrom", "cdroms"} {
		for i, block := range values(config, name) {
			add(fmt.Sprintf("config.%s[%d]", name, i), block.GetStructValue(), "image")
		}
	}
	return refs
}

// QEMU's memory overhead in MiB, measured with QEMU 7.2 plus a margin. Guest memory needs the
// host's page tables and, with KVM, the nested page tables.
const (
	qemuBaseMiB            = 96 // a VM with a display, network and disk uses about 45
	qemuPerVCPUMiB         = 2
	qemuPerDiskMiB         = 8   // mostly the metadata tables of a large qcow2 image
	qemuPageTableRatio     = 256 // MiB of guest memory per MiB of page tables
	qemuTPMMiB             = 16  // swtpm
	qemuPerVolumeMiB       = 32  // a Ceph client, or the buffers of a move
	qemuPerMountMiB        = 32  // virtiofsd
	qemuRoundMiB           = 4
	translationMiB         = 128
	fallbackTranslationMiB = 32
)

// TranslationMiB returns the size of QEMU's code cache under emulation. Only a task that requests
// emulation has extra memory reserved for it.
func (x *QemuConfig) TranslationMiB() uint64 {
	if x.GetAccel() == "tcg" {
		return translationMiB
	}
	return fallbackTranslationMiB // included in qemuBaseMiB
}

// reservedMemoryMiB adds QEMU's overhead. If hugepages back the guest, the task's memory covers
// only the QEMU process.
func (qemuTraits) reservedMemoryMiB(x *Task, memory uint64) uint64 {
	guest := memory
	var huge uint64
	for _, h := range x.GetResources().GetHugepages() {
		huge += h.GetCount() * h.GetSizeKib() / 1024
	}
	if huge > 0 {
		guest = huge
	}
	overhead := qemuOverheadMiB(x, guest)
	if huge > 0 {
		return max(memory, overhead)
	}
	return memory + overhead
}

func qemuOverheadMiB(x *Task, guest uint64) uint64 {
	config := x.GetConfig()
	r := x.GetResources()
	// The number of threads per core is unknown here, so assume two.
	vcpus := max(uint64(r.GetCpuMilli()+999)/1000, 2*uint64(r.GetCores()), 1)
	cpu := config.GetFields()["cpu"].GetStructValue()
	vcpus = max(vcpus, number(cpu, "count"), number(cpu, "max"))
	disks := max(uint64(len(values(config, "disks", "disk"))), 1)
	overhead := qemuBaseMiB + vcpus*qemuPerVCPUMiB + disks*qemuPerDiskMiB + guest/qemuPageTableRatio
	overhead += uint64(len(x.VolumeDisks()))*qemuPerVolumeMiB + uint64(len(x.GetVolumeMounts()))*qemuPerMountMiB
	if text(config, "accel") == "tcg" {
		overhead += translationMiB
	}
	if config.GetFields()["tpm"].GetBoolValue() {
		overhead += qemuTPMMiB
	}
	return (overhead + qemuRoundMiB - 1) / qemuRoundMiB * qemuRoundMiB
}

// forwardsPorts reports whether the VM has a user-mode NIC.
func (qemuTraits) forwardsPorts(x *Task) bool {
	nics := values(x.GetConfig(), "nics", "nic")
	return len(nics) == 0 || slices.ContainsFunc(nics, func(v *structpb.Value) bool {
		mode := text(v.GetStructValue(), "mode")
		return (mode == "" || mode == "user") && text(v.GetStructValue(), "network") == ""
	})
}

func (qemuTraits) constraints(x *Task) (out []*Constraint) {
	add := func(attribute, operator, value string) {
		out = append(out, &Constraint{Attribute: attribute, Operator: operator, Value: value})
	}
	config := x.GetConfig()
	accel, arch, archSuffix := text(config, "accel"), text(config, "arch"), ""
	// Linux finds no clock in an emulated microvm and hangs during boot.
	if accel == "kvm" || text(config, "machine") == "microvm" && accel != "tcg" {
		add("driver.qemu.accel", "=", "kvm")
	}
	switch {
	case arch == "":
	case accel == "tcg":
		// An emulated VM runs on any node that has the right QEMU.
		archSuffix = "." + arch
		add("driver.qemu.guests", "contains", arch)
	default:
		add("node.arch", "=", arch)
	}
	if machine := text(config, "machine"); machine != "" {
		add("driver.qemu.machines"+archSuffix, "contains", machine)
	}
	if firmware := text(config, "firmware"); firmware == "uefi" || firmware == "secure-boot" {
		add("driver.qemu.firmware"+archSuffix, "contains", firmware)
	}
	if config.GetFields()["tpm"].GetBoolValue() {
		add("driver.qemu.tpm", "=", "true")
	}
	if len(x.GetVolumeMounts()) > 0 {
		add("driver.qemu.virtiofs", "=", "true")
	}
	if storage := x.SharedStorage(); storage != "" {
		add("storage."+storage, "=", "true")
	}
	return out
}

func text(config *structpb.Struct, key string) string {
	return config.GetFields()[key].GetStringValue()
}

func number(config *structpb.Struct, key string) uint64 {
	switch v := config.GetFields()[key].GetKind().(type) {
	case *structpb.Value_NumberValue:
		if v.NumberValue > 0 && v.NumberValue < 1<<20 {
			return uint64(v.NumberValue)
		}
	case *structpb.Value_StringValue:
		n, _ := strconv.ParseUint(v.StringValue, 10, 20)
		return n
	}
	return 0
}

// values returns the blocks stored under the first of the keys that the config has.
func values(config *structpb.Struct, keys ...string) []*structpb.Value {
	for _, key := range keys {
		if v := config.GetFields()[key]; v != nil {
			if l := v.GetListValue(); l != nil {
				return l.GetValues()
			}
			return []*structpb.Value{v}
		}
	}
	return nil
}
