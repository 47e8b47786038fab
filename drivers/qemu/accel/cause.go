package accel

import (
	"errors"
	"io/fs"
	"slices"
	"strings"
)

const (
	remedyNesting         = "enable nested virtualization in the hypervisor that runs this host"
	remedyFirmware        = "enable VT-x or AMD-V (SVM) in the host's firmware"
	remedyOtherHypervisor = "stop the other hypervisor that uses the CPU's virtualization, such as VirtualBox or VMware"
	remedyKernelLog       = "look for KVM's errors in the kernel log (dmesg)"
	remedyRetry           = "reduce the host's load; the agent repeats the test every minute"
)

// openFailure explains why /dev/kvm could not be opened on the host whose file system is root.
func openFailure(err error, root fs.FS) Result {
	if errors.Is(err, fs.ErrPermission) {
		return Result{Reason: "this process has no permission to open /dev/kvm", Remedy: "run it as root, and allow the device in its container or systemd unit"}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return Result{Reason: err.Error(), Remedy: remedyKernelLog}
	}
	missing := func(cause, remedy string) Result {
		return Result{Reason: "/dev/kvm does not exist: " + cause, Remedy: remedy}
	}
	flags := x86Flags(root)
	_, unregistered := fs.Stat(root, "sys/class/misc/kvm")
	switch {
	case unregistered == nil:
		return missing("the kernel has KVM, but its device is hidden from this process", "pass /dev/kvm into the container")
	case flags == nil:
		return missing("the kernel lacks KVM, or was not started in hypervisor mode (EL2)", remedyKernelLog+"; if this host is a VM, "+remedyNesting)
	case slices.Contains(flags, "vmx"):
		return missing("the module kvm_intel is not loaded", "run modprobe kvm_intel; if that fails, "+remedyFirmware)
	case slices.Contains(flags, "svm"):
		return missing("the module kvm_amd is not loaded", "run modprobe kvm_amd; if that fails, "+remedyFirmware)
	case slices.Contains(flags, "hypervisor"):
		return missing("this host is a VM without nested virtualization", remedyNesting)
	}
	return missing("the CPU offers no hardware virtualization", remedyFirmware)
}

// x86Flags returns the kernel's flags of the first CPU, or nil on other architectures.
func x86Flags(root fs.FS) []string {
	text, _ := fs.ReadFile(root, "proc/cpuinfo") // without it, the cause is less specific
	for line := range strings.Lines(string(text)) {
		if name, flags, _ := strings.Cut(line, ":"); strings.TrimSpace(name) == "flags" {
			return strings.Fields(flags)
		}
	}
	return nil
}
