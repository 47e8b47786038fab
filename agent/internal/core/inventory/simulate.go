package inventory

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Simulate replaces the hardware and its attributes with simulated hardware. Disk space stays real.
func (r *Reading) Simulate(hw *berthv1.Hardware) {
	hw.DiskMib, hw.Nics = r.Hardware.GetDiskMib(), r.Hardware.GetNics()
	r.Hardware = hw
	var cores, threads int
	for _, c := range hw.GetCells() {
		cores, threads = cores+len(c.GetCores()), threads+cpusOf(c).Count()
	}
	a := attributes(r.Attributes)
	a.addHardware(hw)
	a.setText(AttrSimulated, hw.GetSimulated())
	a.setNumber(AttrCPUSockets, uint64(hw.GetSockets()))
	a.setNumber(AttrCPUCores, uint64(cores))
	a.setNumber(AttrCPUCount, uint64(threads))
}
