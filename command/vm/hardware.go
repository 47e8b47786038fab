package vm

import (
	"fmt"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	cpuModelUsage = "QEMU's CPU `model` and flags, such as EPYC-Rome-v2 (default: the features that the node pool's hosts share)"
	nestedUsage   = "let the guest run VMs of its own"
)

func vmSet(a *cli.App) *cobra.Command {
	var cmd *cobra.Command
	var set berthv1.VM
	var balloon bool
	cmd = vmEdit(a, "set VM", "Change a VM's CPU model, or upgrade its virtual hardware",
		"A VM keeps its hardware until you upgrade it. Asks first if the change restarts the VM.",
		func(q *berthv1.EditVMRequest, _ *berthv1.VMInfo, _ []string) error {
			q.MachineVersion, q.HardwareVersion = set.GetMachineVersion(), set.GetHardwareVersion()
			if cmd.Flags().Changed("cpu-model") {
				q.CpuModel = &set.CpuModel
			}
			if cmd.Flags().Changed("nested") {
				q.Nested = &set.Nested
			}
			if cmd.Flags().Changed("balloon") {
				q.Balloon = &balloon
			}
			if proto.Size(q) == 0 {
				return problem.New(problem.Invalid, "", "nothing to change").WithRemedy("specify -cpu-model, -nested, -balloon, -machine-version or -hardware-version")
			}
			return nil
		})
	cmd.Example = "  berth vm set db -machine-version 9.2 -hardware-version 2\n  berth vm set db -cpu-model EPYC-Rome-v2 -nested=false"
	cmd.Flags().StringVar(&set.CpuModel, "cpu-model", "", cpuModelUsage)
	cmd.Flags().BoolVar(&set.Nested, "nested", false, nestedUsage)
	cmd.Flags().BoolVar(&balloon, "balloon", false, "let the guest return unused memory, so that its node pool can overcommit it")
	cmd.Flags().StringVar(&set.MachineVersion, "machine-version", "", "`version` of QEMU's machine type, such as 9.2")
	cmd.Flags().Uint32Var(&set.HardwareVersion, "hardware-version", 0, "`version` of Berth's virtual hardware: 1 or 2")
	return cmd
}

// formatHardware describes a VM's virtual hardware, or returns "" if it is unknown.
func formatHardware(h *berthv1.VMHardware) string {
	if h == nil {
		return ""
	}
	text := fmt.Sprintf("version %d, machine type %s", h.GetVersion(), h.GetMachineType())
	if h.GetAccel() == berthv1.AccelTCG {
		text += ", emulated"
	}
	return text
}

// printHardware prints the lines of a VM's status that describe its virtual hardware. task may be nil.
func printHardware(field cli.Field, vm *berthv1.VMInfo, task *berthv1.Task) {
	config := task.GetConfig().GetFields()
	field("Hardware", formatHardware(vm.GetHardware()))
	cpu := config["cpu"].GetStructValue().GetFields()
	field("CPU", cpu["model"].GetStringValue())
	if cpu["nested"].GetBoolValue() {
		field("Nested", "yes")
	}
	field("Generation", vm.GetHardware().GetGenerationId())
	field("Firmware", config["firmware"].GetStringValue())
	if config["tpm"].GetBoolValue() {
		field("TPM", "yes")
	}
}
