package qemu

import (
	"cmp"
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"

	"github.com/berthd/berth/drivers/qemu/machine"
)

// qemuArch maps guest architectures to QEMU's names for them.
var qemuArch = map[string]string{"amd64": "x86_64", "arm64": "aarch64"}

// installation finds the files of QEMU's packages. Only tests set root.
type installation struct{ root string }

// binary returns the QEMU for a guest architecture. RHEL and its derivatives have only
// qemu-kvm, for the host's architecture and outside PATH.
func (in installation) binary(arch string) (string, error) {
	path, err := exec.LookPath("qemu-system-" + qemuArch[arch])
	if err != nil && arch == runtime.GOARCH {
		return exec.LookPath(in.root + "/usr/libexec/qemu-kvm")
	}
	return path, err
}

// hasNetworkROMs reports whether the option ROMs for network boot are installed.
func (in installation) hasNetworkROMs() bool {
	dirs := []string{"share/qemu", "local/share/qemu", "lib/ipxe/qemu", "share/qemu-kvm", "share/ipxe/qemu"}
	return slices.ContainsFunc(dirs, func(dir string) bool { return exists(in.root + "/usr/" + dir + "/efi-virtio.rom") })
}

// descriptor describes a firmware build. See docs/interop/firmware.json in QEMU's source.
type descriptor struct {
	Interfaces []string `json:"interface-types"`
	Mapping    struct {
		Device     string
		Executable struct{ Filename, Format string }
		Vars       struct{ Filename string } `json:"nvram-template"`
	}
	Targets  []firmwareTarget
	Features []string
}

type firmwareTarget struct{ Architecture string }

// kind returns the value of config.firmware that the build provides, or "".
func (d *descriptor) kind(arch string) string {
	switch {
	case !slices.Contains(d.Targets, firmwareTarget{qemuArch[arch]}) || !slices.Contains(d.Interfaces, "uefi") || d.Mapping.Device != "flash":
	case slices.Contains(d.Features, "enrolled-keys") && slices.Contains(d.Features, "secure-boot"):
		return "secure-boot"
	case !slices.Contains(d.Features, "requires-smm"):
		return "uefi"
	}
	return ""
}

// descriptors returns the firmware descriptors in order of priority, which is by file name. A
// file overrides one of the same name in an earlier directory; an empty file hides it.
func (in installation) descriptors() []descriptor {
	paths := map[string]string{}
	for _, dir := range []string{"/usr/share/qemu-kvm", "/usr/share/qemu", "/etc/qemu"} {
		files, _ := filepath.Glob(in.root + dir + "/firmware/*.json")
		for _, file := range files {
			paths[filepath.Base(file)] = file
		}
	}
	var all []descriptor
	for _, name := range slices.Sorted(maps.Keys(paths)) {
		var d descriptor
		if b, err := os.ReadFile(paths[name]); err == nil && json.Unmarshal(b, &d) == nil {
			all = append(all, d)
		}
	}
	return all
}

// fallbackFirmware lists the raw images of RHEL and Fedora under /usr/share/edk2, for hosts
// without a usable descriptor.
var fallbackFirmware = []struct{ arch, kind, code, vars string }{
	{"amd64", "uefi", "ovmf/OVMF_CODE.fd", "ovmf/OVMF_VARS.fd"},
	{"amd64", "uefi", "ovmf/OVMF_CODE.cc.fd", "ovmf/OVMF_VARS.fd"},
	{"amd64", "secure-boot", "ovmf/OVMF_CODE.secboot.fd", "ovmf/OVMF_VARS.secboot.fd"},
	{"arm64", "uefi", "aarch64/QEMU_EFI-pflash.raw", "aarch64/vars-template-pflash.raw"},
}

// firmwares returns the installed UEFI builds for an architecture, by kind.
func (in installation) firmwares(arch string) map[string]machine.Firmware {
	found := map[string]machine.Firmware{}
	add := func(kind, code, vars, format string) {
		_, seen := found[kind]
		if kind != "" && !seen && vars != "" && exists(in.root+code) && exists(in.root+vars) {
			found[kind] = machine.Firmware{Code: code, Vars: vars, Format: cmp.Or(format, "raw")}
		}
	}
	for _, d := range in.descriptors() {
		add(d.kind(arch), d.Mapping.Executable.Filename, d.Mapping.Vars.Filename, d.Mapping.Executable.Format)
	}
	for _, f := range fallbackFirmware {
		if f.arch == arch {
			add(f.kind, "/usr/share/edk2/"+f.code, "/usr/share/edk2/"+f.vars, "raw")
		}
	}
	return found
}
