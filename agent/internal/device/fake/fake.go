// Package fake simulates the hardware of GPU and SR-IOV servers, so that topology placement can be
// tried on any host. Its devices have no PCI address, so nothing can bind a real function for them.
package fake

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	cdi "tags.cncf.io/container-device-interface/specs-go"

	"github.com/berthd/berth/agent/internal/device"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/topology"
)

// Every profile has two cells, each with two PCIe root complexes and one PF per root complex.
const (
	cells        = 2
	roots        = 2 * cells
	coresPerCell = 32
	vfsPerPF     = 4
)

// Provider implements device.Provider for one profile.
type Provider struct {
	name      string
	model     string
	gpus      int
	memoryMiB uint64
	// linked is the size of each set of NVLink-connected GPUs.
	linked int
	mig    []string
}

var profiles = map[string]Provider{
	"h100":      {model: "NVIDIA H100 80GB HBM3", gpus: 8, memoryMiB: 80 << 10, linked: 8},
	"a100-pcie": {model: "NVIDIA A100 80GB PCIe", gpus: 8, memoryMiB: 80 << 10, linked: 2},
	"a100-mig":  {model: "NVIDIA A100 80GB PCIe", gpus: 4, memoryMiB: 80 << 10, mig: []string{"3g.40gb", "2g.20gb", "1g.10gb", "1g.10gb"}},
	"sriov":     {},
}

// New returns the provider of a profile.
func New(profile string) (*Provider, error) {
	p, ok := profiles[profile]
	if !ok {
		return nil, fmt.Errorf("unknown hardware profile %q; the profiles are %s", profile, strings.Join(slices.Sorted(maps.Keys(profiles)), ", "))
	}
	p.name = profile
	return &p, nil
}

// Hardware returns the simulated CPUs and memory.
func (p *Provider) Hardware() *berthv1.Hardware {
	hw := &berthv1.Hardware{Simulated: p.name, Sockets: cells}
	for id := range uint32(cells) {
		cell := &berthv1.Cell{
			Id: id, Socket: id, MemoryMib: 512 << 10, ReservedMemoryMib: 66 << 10, Distances: slices.Repeat([]uint32{21}, cells),
			Hugepages: []*berthv1.Hugepages{{SizeKib: 2 << 10, Count: 1024}, {SizeKib: 1 << 20, Count: 64}},
		}
		cell.Distances[id] = 10
		for core := id * coresPerCell; core < (id+1)*coresPerCell; core++ {
			cell.Cores = append(cell.Cores, fmt.Sprintf("%d,%d", core, core+cells*coresPerCell))
		}
		hw.Cells = append(hw.Cells, cell)
	}
	return hw
}

// Name implements device.Provider.
func (*Provider) Name() string { return "fake" }

// Discover implements device.Provider.
func (p *Provider) Discover(*berthv1.Hardware) (devices []*device.Device, _ []string) {
	add := func(id, kind, vendor, model string, root int) *device.Device {
		d := &device.Device{Device: &berthv1.Device{
			Id: id, Kind: kind, Vendor: vendor, Model: model, Healthy: true, IommuGroup: -1,
			Cell: int32(root * cells / roots), PciRoot: fmt.Sprintf("pci0000:%02x", root*0x40),
		}}
		devices = append(devices, d)
		return d
	}
	for i := range p.gpus {
		for k, profile := range p.mig {
			d := add(fmt.Sprintf("gpu%d-mig%d", i, k), device.KindMIG, "NVIDIA", p.model, i*roots/p.gpus)
			d.Set("profile", profile)
			d.MemoryMib = map[string]uint64{"3g.40gb": 40 << 10, "2g.20gb": 20 << 10, "1g.10gb": 10 << 10}[profile]
		}
		if len(p.mig) > 0 {
			continue
		}
		d := add(fmt.Sprintf("gpu%d", i), device.KindGPU, "NVIDIA", p.model, i*roots/p.gpus)
		d.MemoryMib, d.ShareableMilli = p.memoryMiB, 1
		for peer := range p.gpus {
			if peer != i && peer/p.linked == i/p.linked {
				d.Links = append(d.Links, &berthv1.DeviceLink{Peer: fmt.Sprintf("gpu%d", peer), Type: topology.NVLink, Lanes: 12})
			}
		}
	}
	for root := range roots {
		for i := range vfsPerPF {
			d := add(fmt.Sprintf("ens%dv%d", root, i), device.KindVF, "Mellanox", "ConnectX-7 VF", root)
			d.Attributes = map[string]string{"pf": fmt.Sprintf("ens%d", root), "network": "storage", "rdma": "true"}
		}
	}
	return devices, nil
}

// Prepare tells the task that its devices do not exist.
func (p *Provider) Prepare(context.Context, *device.Request) (*cdi.ContainerEdits, error) {
	return &cdi.ContainerEdits{Env: []string{"BERTH_SIMULATED=" + p.name}}, nil
}
