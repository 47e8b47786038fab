package doctor

import (
	"cmp"
	"io/fs"
	"runtime"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/command/config"
	"github.com/berthd/berth/drivers/container"
	"github.com/berthd/berth/internal/lib/distro"
)

func (h *host) check(cfg *config.Config) []Result {
	results := []Result{h.checkClock()}
	agent := cfg.Agent
	if !agent.Enabled {
		return results
	}
	uses := func(driver string) bool { return len(agent.Drivers) == 0 || slices.Contains(agent.Drivers, driver) }
	results = append(results, h.checkRoot(), h.checkCgroups(), h.checkBridge(agent.Network.CNIPath), h.checkVolumes(), h.checkBackups())
	if uses("container") {
		results = append(results, h.checkContainerd(agent.Container))
	}
	if uses("qemu") {
		results = append(results, h.checkQEMU(), h.checkKVM(agent.Qemu.AllowEmulation), h.checkIOMMU())
	}
	return results
}

// missing returns the programs that are not in PATH, separated by commas.
func (h *host) missing(programs ...string) string {
	return strings.Join(slices.DeleteFunc(programs, func(program string) bool {
		_, err := h.lookPath(program)
		return err == nil
	}), ", ")
}

func (h *host) checkClock() Result {
	const fix = "run an NTP client such as chrony, or run timedatectl set-ntp true"
	state, err := h.adjtimex(&unix.Timex{})
	switch {
	case err != nil:
		return Result{"clock", Warn, "cannot read the clock status: " + err.Error(), fix}
	case state == unix.TIME_ERROR:
		return Result{"clock", Warn, "not synchronized; certificates, tokens and schedules need the correct time", fix}
	}
	return pass("clock", "synchronized")
}

func (h *host) checkRoot() Result {
	if h.uid != 0 {
		return Result{"root", Fail, "the agent needs root, and other checks may be wrong without it", "run sudo berth doctor"}
	}
	return pass("root", "running as root")
}

func (h *host) checkCgroups() Result {
	version, missing, err := h.cgroups()
	switch {
	case err != nil:
		return Result{"cgroups", Fail, err.Error(), "run mount -t cgroup2 none /sys/fs/cgroup"}
	case len(missing) > 0:
		return Result{"cgroups", Warn, version + "; these limits are not enforced: " + strings.Join(missing, ", "),
			"enable the controllers in the kernel (check its command line for cgroup_disable), or delegate them to this container"}
	}
	return pass("cgroups", "%s, all controllers available", version)
}

func (h *host) checkContainerd(c config.Container) Result {
	socket := cmp.Or(c.Socket, container.DefaultSocket)
	switch missing := h.missing("containerd", "runc"); {
	case !c.Private && container.Listening(socket):
		return pass("containerd", "listening on %s", socket)
	case missing != "":
		return Result{"containerd", Warn, "containers are unavailable: " + missing + " not found", h.Remedy(distro.Containerd)}
	case c.Private:
		return pass("containerd", "installed; the agent starts a private instance")
	}
	return Result{"containerd", Warn, "containers are unavailable: cannot connect to " + socket,
		"run systemctl enable --now containerd, or set agent.container.socket"}
}

func (h *host) checkQEMU() Result {
	program := "qemu-system-x86_64"
	if runtime.GOARCH == "arm64" {
		program = "qemu-system-aarch64"
	}
	if redHat := "/usr/libexec/qemu-kvm"; h.missing(redHat) == "" {
		program = redHat
	}
	if missing := h.missing(program, "qemu-img"); missing != "" {
		return Result{"qemu", Warn, "VMs are unavailable: " + missing + " not found", h.Remedy(distro.QEMU(runtime.GOARCH), distro.QEMUImg)}
	}
	return pass("qemu", "%s and qemu-img are installed", program)
}

func (h *host) checkKVM(allowEmulation bool) Result {
	switch r := h.kvm(); {
	case r.OK:
		return pass("kvm", "hardware virtualization works")
	case allowEmulation:
		return Result{"kvm", Warn, "VMs are emulated, as agent.qemu.allow_emulation permits: " + r.Reason, r.Remedy}
	default:
		return Result{"kvm", Warn, "VMs are unavailable: " + r.Reason, r.Remedy + "; or set agent.qemu.allow_emulation, for much slower VMs"}
	}
}

func (h *host) checkIOMMU() Result {
	groups, _ := fs.ReadDir(h.root, "sys/kernel/iommu_groups") // absent without kernel support
	if len(groups) == 0 {
		return Result{"iommu", Warn, "PCI passthrough to VMs is unavailable: no IOMMU groups",
			"enable VT-d, AMD-Vi or the SMMU in the firmware; on Intel, also boot with intel_iommu=on"}
	}
	return pass("iommu", "%d groups", len(groups))
}
