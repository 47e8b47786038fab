// Package fake simulates the hardware of GPU and SR-IOV servers, so that topology placement can be
// tried on any host. Simulated devices have no PCI address, so they never affect a real PCI
// function.
package fake

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	cdi "tags.cncf.io/container-device-interface/specs-go"

	"github.com/berthd/berth/agent/internal/device"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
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
	profile
	name string

	mu      sync.Mutex
	layouts map[string][]string // MIG profiles by GPU ID
}

type profile struct {
	model     string
	gpus      int
	memoryMiB uint64
	// linked is the size of each set of NVLink-connected GPUs.
	linked int
	mig    []string
}

var profiles = map[string]profile{
	"h100":      {model: "NVIDIA H100 80GB HBM3", gpus: 8, memoryMiB: 80 << 10, linked: 8},
	"a100-pcie": {model: "NVIDIA A100 80GB PCIe", gpus: 8, memoryMiB: 80 << 10, linked: 2},
	"a100-mig":  {model: "NVIDIA A100 80GB PCIe", gpus: 4, memoryMiB: 80 << 10, linked: 1, mig: []string{"3g.40gb", "2g.20gb", "1g.10gb", "1g.10gb"}},
	"sriov":     {},
}

// New returns the provider of a profile.
func New(name string) (*Provider, error) {
	spec, ok := profiles[name]
	if !ok {
		return nil, fmt.Errorf("unknown hardware profile %q; the profiles are %s", name, strings.Join(slices.Sorted(maps.Keys(profiles)), ", "))
	}
	p := &Provider{profile: spec, name: name, layouts: map[string][]string{}}
	for i := range p.gpus {
		p.layouts[gpuID(i)] = p.mig
	}
	return p, nil
}

func gpuID(i int) string {
	return "gpu" + strconv.Itoa(i)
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
	p.mu.Lock()
	defer p.mu.Unlock()
	add := func(id, kind, vendor, model string, root int) *device.Device {
		d := &device.Device{Device: &berthv1.Device{
			Id: id, Kind: kind, Vendor: vendor, Model: model, Healthy: true, IommuGroup: -1,
			Cell: int32(root * cells / roots), PciRoot: fmt.Sprintf("pci0000:%02x", root*0x40),
		}}
		devices = append(devices, d)
		return d
	}
	for i := range p.gpus {
		id := gpuID(i)
		for k, name := range p.layouts[id] {
			d := add(fmt.Sprintf("gpu%d-mig%d", i, k), device.KindMIG, "NVIDIA", p.model, i*roots/p.gpus)
			d.Attributes = map[string]string{"driver": "nvidia", "profile": name, "parent": id}
			d.Function, d.MemoryMib = id, migProfiles[name].memoryMiB
		}
		if len(p.layouts[id]) > 0 {
			continue
		}
		d := add(id, device.KindGPU, "NVIDIA", p.model, i*roots/p.gpus)
		d.Set("driver", "nvidia")
		d.Function, d.MemoryMib, d.ShareableMilli = id, p.memoryMiB, 1
		for peer := range p.gpus {
			if peer != i && peer/p.linked == i/p.linked && len(p.layouts[gpuID(peer)]) == 0 {
				d.Links = append(d.Links, &berthv1.DeviceLink{Peer: gpuID(peer), Type: topology.NVLink, Lanes: 12})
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

// Stats implements device.StatsReader. No task can use a simulated GPU, so all are idle. As on real
// hardware, a divided GPU has no utilization.
func (p *Provider) Stats() (stats []*berthv1.DeviceStats) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range p.gpus {
		if len(p.layouts[gpuID(i)]) == 0 {
			stats = append(stats, &berthv1.DeviceStats{Id: gpuID(i), Kind: device.KindGPU, Model: p.model, MemoryMib: p.memoryMiB, UtilizationPercent: new(uint32(0))})
		}
	}
	return stats
}

// Prepare marks the task as simulated and sets its GPU memory budget.
func (p *Provider) Prepare(_ context.Context, r *device.Request) (*cdi.ContainerEdits, error) {
	edits := &cdi.ContainerEdits{Env: []string{"BERTH_SIMULATED=" + p.name}}
	var budgets []string
	for _, g := range r.Grants {
		if g.GetKind() != device.KindVF {
			budgets = append(budgets, strconv.FormatUint(g.GetMemoryMib()*uint64(g.ShareMilli)/topology.WholeDevice, 10))
		}
	}
	if len(budgets) > 0 {
		edits.Env = append(edits.Env, "BERTH_GPU_MEMORY_MIB="+strings.Join(budgets, ","))
	}
	return edits, nil
}
