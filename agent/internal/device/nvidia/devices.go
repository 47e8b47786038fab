package nvidia

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/agent/internal/device"
	"github.com/berthd/berth/internal/device/gpuwire"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

const kernelDriver = "nvidia"

// Discover implements device.Provider.
func (p *Provider) Discover(hw *berthv1.Hardware) ([]*device.Device, []string) {
	var bound []string
	for _, f := range hw.GetPci() {
		if f.GetDriver() == kernelDriver {
			bound = append(bound, f.GetAddress())
		}
	}
	p.mu.Lock()
	p.bound, p.rebound = bound, p.rebound || !slices.Equal(bound, p.bound)
	p.nvswitch = slices.ContainsFunc(hw.GetPci(), func(f *berthv1.PciFunction) bool { return f.GetDriver() == "nvidia-nvswitch" })
	p.mu.Unlock()
	return p.describe(hw)
}

func (p *Provider) describe(hw *berthv1.Hardware) (devices []*device.Device, warnings []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, warning := range p.state.Warnings {
		warnings = append(warnings, "NVML: "+warning)
	}
	if p.err != nil {
		warnings = append(warnings, "NVML: "+p.err.Error())
	}
	if p.cdiErr != nil && len(p.state.GPUs) > 0 {
		warnings = append(warnings, cdiWarning(p.cdiErr))
	}
	for _, g := range p.state.GPUs {
		f := cmp.Or(device.FindFunction(hw, g.Address),
			&berthv1.PciFunction{Address: g.Address, Vendor: "NVIDIA", VendorId: "10de", Driver: kernelDriver, Cell: -1, IommuGroup: -1})
		if f.GetDriver() != kernelDriver { // rebound since the last poll
			continue
		}
		for _, instance := range g.Instances {
			d := p.newDevice(device.KindMIG, g, f)
			d.Id, d.PciAddress, d.MemoryMib = instance.UUID, "", instance.MemoryMiB
			d.Set("uuid", instance.UUID)
			d.Set("profile", instance.Profile)
			d.Set("parent", g.Address)
			d.Set("parent.uuid", g.UUID)
			devices = append(devices, d)
		}
		if len(g.Instances) > 0 {
			continue
		}
		d := p.newDevice(device.KindGPU, g, f)
		d.MemoryMib, d.ShareableMilli, d.Links = g.MemoryMiB, 1, links(g, p.state.GPUs)
		d.Set("uuid", g.UUID)
		if g.SwitchLinks > 0 {
			d.Set("nvswitch", "true")
		}
		if g.SwitchLinks == 0 && g.LinksDown > 0 && strings.Contains(g.Name, "SXM") && p.nvswitch && d.GetHealthy() {
			d.Withhold(gpuwire.FabricNotReady) // before Hopper, NVML has no fabric state
		}
		if g.MIG {
			d.Withhold("MIG is enabled without instances; run berth node device partition")
		}
		if err := p.restored[g.UUID]; err != nil {
			warnings = append(warnings, fmt.Sprintf("cannot restore the MIG layout of GPU %s: %v", g.Address, err))
		}
		devices = append(devices, d)
	}
	return devices, warnings
}

func (p *Provider) newDevice(kind string, g gpuwire.GPU, f *berthv1.PciFunction) *device.Device {
	d := device.FromPCI(kind, f)
	d.Model = g.Name
	d.Set("driver.version", p.state.DriverVersion)
	d.Set("compute_capability", g.ComputeCapability)
	d.Set("clique", g.Clique)
	switch fault := cmp.Or(p.faults[g.UUID], g.Fault); {
	case fault != "":
		d.Fail(fault)
	case p.err != nil:
		d.Withhold("NVML: " + p.err.Error())
	case g.Fabric != "":
		d.Withhold(g.Fabric)
	case g.UncorrectedECC > 0: // a contained error leaves other work on the GPU intact
		d.Withhold("uncorrectable ECC errors; reset the GPU")
	}
	return d
}

// links returns a GPU's NVLinks. NVSwitches connect all of their GPUs to each other.
func links(g gpuwire.GPU, all []gpuwire.GPU) (links []*berthv1.DeviceLink) {
	for _, peer := range all {
		if lanes := g.Links[peer.Address] + min(g.SwitchLinks, peer.SwitchLinks); lanes > 0 && peer.UUID != g.UUID && !peer.MIG {
			links = append(links, &berthv1.DeviceLink{Peer: peer.Address, Type: topology.NVLink, Lanes: lanes})
		}
	}
	return links
}

// Stats implements device.StatsReader.
func (p *Provider) Stats() (stats []*berthv1.DeviceStats) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err != nil {
		return nil // the samples are stale
	}
	for _, g := range p.state.GPUs {
		stats = append(stats, &berthv1.DeviceStats{
			Id: g.Address, Kind: device.KindGPU, Model: g.Name, MemoryMib: g.MemoryMiB, MemoryUsedMib: g.MemoryUsedMiB,
			UtilizationPercent: g.Utilization, TemperatureCelsius: g.Temperature, PowerMilliwatts: g.PowerMilliwatts,
		})
		for _, i := range g.Instances {
			stats = append(stats, &berthv1.DeviceStats{Id: i.UUID, Kind: device.KindMIG, Model: g.Name, MemoryMib: i.MemoryMiB, MemoryUsedMib: i.MemoryUsedMiB})
		}
	}
	return stats
}
