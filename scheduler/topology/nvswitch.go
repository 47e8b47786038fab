package topology

import (
	"strconv"
	"strings"
)

// Attributes of the GPUs that are connected through NVSwitches, as on HGX and DGX hosts. A VM with all of
// those GPUs also gets the switches. A VM with several but not all would have no working fabric.
const (
	// FabricGPUs is the number of GPUs on the switches.
	FabricGPUs = "nvswitch.gpus"
	// FabricSwitches lists the PCI addresses of the switches, separated by commas.
	FabricSwitches = "nvswitch.addresses"
)

// SwitchesFor returns the NVSwitches that a VM gets with its devices. ok is false if the devices
// include several GPUs of a fabric, but not all.
func SwitchesFor[D interface{ GetAttributes() map[string]string }](devices []D) (addresses []string, ok bool) {
	var fabric map[string]string
	count := 0
	for _, d := range devices {
		if attributes := d.GetAttributes(); attributes[FabricGPUs] != "" {
			fabric, count = attributes, count+1
		}
	}
	if fabric[FabricGPUs] != strconv.Itoa(count) {
		return nil, count <= 1
	}
	return strings.Split(fabric[FabricSwitches], ","), true
}
