package device

import (
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/agent/internal/device/pcibus"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// PCI IDs by which NVSwitches and their GPUs are recognized, whatever their driver.
const (
	vendorNVIDIA     = "10de"
	classOtherBridge = "0680"
	class3D          = "0302"
)

// markFabric sets the attributes of the GPUs that are on NVSwitches. It sets none if the selection includes
// or excludes a switch, because the operator then manages the fabric.
func markFabric(devices []*Device, hw *berthv1.Hardware, s Selection) {
	var gpus, switches []string
	for _, f := range hw.GetPci() {
		switch {
		case f.GetVendorId() != vendorNVIDIA:
		case f.GetClass() == class3D:
			gpus = append(gpus, f.GetAddress())
		case f.GetClass() == classOtherBridge:
			if d := FromPCI("pci", f); matches(s.Include, d) || matches(s.Exclude, d) {
				return
			}
			switches = append(switches, f.GetAddress())
		}
	}
	for _, d := range devices {
		if len(switches) > 0 && d.GetKind() == KindGPU && slices.Contains(gpus, d.Function) {
			d.Set(topology.FabricGPUs, strconv.Itoa(len(gpus)))
			d.Set(topology.FabricSwitches, strings.Join(switches, ","))
		}
	}
}

// assignSwitches adds the NVSwitches to the grants of a VM that has all of their GPUs. The scheduler
// does not split a fabric, but a server of an older release does.
func assignSwitches(grants []*Grant) error {
	switches, ok := topology.SwitchesFor(grants)
	if !ok {
		return Unusable("the GPUs share NVSwitches, so a VM cannot use several of them without the others").WithRemedy("request 1 GPU, or all GPUs of the node")
	}
	for _, g := range grants {
		if g.GetAttributes()[topology.FabricGPUs] != "" {
			g.switches = switches
		}
	}
	return nil
}

// unboundSwitches returns the grant's NVSwitches that another of the VM's GPUs has not yet bound, so that
// only one claim records their original driver.
func (g *Grant) unboundSwitches() []string {
	return slices.DeleteFunc(slices.Clone(g.switches), func(address string) bool { return g.m.cfg.Bus.Link(address, "driver") == pcibus.VFIO })
}
