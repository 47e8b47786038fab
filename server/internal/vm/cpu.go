package vm

import (
	"cmp"
	"slices"
	"strings"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// cpu refuses a CPU model that would keep the VM from starting, or that contradicts nested.
func (x resolver) cpu() error {
	name, flags, _ := strings.Cut(x.spec.GetCpuModel(), ",")
	for flag := range strings.SplitSeq(flags, ",") {
		if enablesNesting(flag) && !x.spec.GetNested() {
			return problem.New(problem.Invalid, "cpu_model", "the CPU flag %.40q enables nested virtualization, but nested is not set", flag).
				WithRemedy("remove the flag, or set nested")
		}
	}
	previous, _, _ := strings.Cut(x.old.spec.GetCpuModel(), ",")
	if name == previous || !x.poolLacks(name) {
		return nil
	}
	if name == "host" {
		return problem.New(problem.Invalid, "cpu_model", `the CPU model "host" needs KVM, and the hosts of the node pool emulate their VMs`).
			WithRemedy("use the default model")
	}
	return problem.New(problem.Invalid, "cpu_model", "no host of the node pool has CPU model %.40q", name).
		WithRemedy("choose one from a host's attribute driver.qemu.cpu_models")
}

// enablesNesting reports whether a flag of a CPU model, such as "+svm" or "vmx=on", turns hardware virtualization on.
func enablesNesting(flag string) bool {
	name, value, _ := strings.Cut(strings.TrimPrefix(flag, "+"), "=")
	return (name == "svm" || name == "vmx") && !slices.Contains([]string{"off", "no", "n", "false"}, value)
}

// poolLacks reports whether the VM's node pool has hosts, and all of them lack a CPU model.
func (x resolver) poolLacks(model string) (lacks bool) {
	pool := cmp.Or(x.spec.GetNodePool(), "default")
	for n := range x.View.Nodes("") {
		runsVMs := slices.ContainsFunc(n.GetDrivers(), func(info *berthv1.DriverInfo) bool { return info.GetName() == driver && info.GetHealthy() })
		switch {
		case !runsVMs || n.VMHost().LacksKVM():
		case pool != "all" && pool != cmp.Or(n.GetPool(), "default"), cmp.Or(x.resolved.GetArch(), n.GetArch()) != n.GetArch():
		case scheduler.LacksCPUModel(n, model):
			lacks = true
		default:
			return false
		}
	}
	return lacks
}
