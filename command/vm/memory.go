package vm

import (
	"fmt"

	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// formatOvercommit describes the memory of a VM in a pool that overcommits, or returns "".
func formatOvercommit(vm *berthv1.VMInfo) string {
	if why := vm.GetOvercommitObstacle(); why != "" {
		return "reserved in full, because " + why
	}
	if vm.GetOvercommittedMib() == 0 {
		return ""
	}
	use := vm.GetMemoryUse()
	text := fmt.Sprintf("%s of %s reserved", ui.MiB(vm.GetMemoryMib()-min(vm.GetMemoryMib(), vm.GetOvercommittedMib())), ui.MiB(vm.GetMemoryMib()))
	if use != nil {
		text += ", " + ui.MiB(use.GetUsedMib()) + " in use"
	}
	if use.GetBalloonMib() > 0 {
		text += ", " + ui.MiB(use.GetBalloonMib()) + " taken by the balloon"
	}
	if use.GetMergeable() {
		text += ", merged within its project"
	}
	if use.GetNoBalloonDriver() {
		text += "; the guest has no balloon driver"
	}
	return text
}
