//go:build cgo

package main

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/NVIDIA/go-nvml/pkg/nvml"

	"github.com/berthd/berth/internal/device/gpuwire"
)

// gpu keeps the identity of a GPU, which NVML no longer reports once the GPU is lost.
type gpu struct {
	handle   nvml.Device
	identity gpuwire.GPU
}

func (s *session) list(r *gpuwire.Response, withProcesses []string) {
	count, status := s.lib.DeviceGetCount()
	if status != nvml.SUCCESS {
		r.InitError = "counting GPUs: " + status.Error()
		return
	}
	if s.gpus == nil {
		s.gpus = map[int]*gpu{}
		if events, status := s.lib.EventSetCreate(); status == nvml.SUCCESS {
			s.events = events
		}
	}
	xids := s.drainXids()
	for i := range max(count, len(s.gpus)) {
		if s.gpus[i] == nil {
			g, err := s.open(i)
			if err != nil {
				r.Warnings = append(r.Warnings, fmt.Sprintf("GPU %d: %v", i, err))
				continue
			}
			s.gpus[i] = g
		}
		state := s.sample(s.gpus[i])
		state.Xids = xids[s.gpus[i].handle]
		if state.Fault == "" && slices.Contains(withProcesses, state.Address) {
			state.Processes = s.processes(s.gpus[i].handle)
		}
		r.GPUs = append(r.GPUs, state)
	}
}

func (s *session) open(index int) (*gpu, error) {
	d, status := s.lib.DeviceGetHandleByIndex(index)
	if status != nvml.SUCCESS {
		return nil, status
	}
	uuid, uuidStatus := d.GetUUID()
	pci, pciStatus := d.GetPciInfo()
	minor, minorStatus := d.GetMinorNumber()
	if err := check(cmp.Or(uuidStatus, pciStatus, minorStatus)); err != nil {
		return nil, err
	}
	g := &gpu{d, gpuwire.GPU{UUID: uuid, Address: address(pci), Minor: minor}}
	g.identity.Name, _ = d.GetName()
	if memory, status := d.GetMemoryInfo(); status == nvml.SUCCESS { // unsupported with unified memory
		g.identity.MemoryMiB = memory.Total >> 20
	}
	if major, minor, status := d.GetCudaComputeCapability(); status == nvml.SUCCESS {
		g.identity.ComputeCapability = fmt.Sprintf("%d.%d", major, minor)
	}
	if s.events != nil {
		_ = d.RegisterEvents(nvml.EventTypeXidCriticalError, s.events) // old GPUs have no events
	}
	return g, nil
}

func address(pci nvml.PciInfo) string {
	return fmt.Sprintf("%04x:%02x:%02x.0", pci.Domain, pci.Bus, pci.Device)
}

func (s *session) drainXids() map[nvml.Device][]int {
	const maxEvents = 1000
	xids := map[nvml.Device][]int{}
	for i := 0; s.events != nil && i < maxEvents; i++ {
		event, status := s.events.Wait(1)
		if status != nvml.SUCCESS {
			break
		}
		xids[event.Device] = append(xids[event.Device], int(event.EventData))
	}
	return xids
}

func optional[T any](value T, status nvml.Return) *T {
	if status != nvml.SUCCESS {
		return nil
	}
	return &value
}

func (s *session) sample(g *gpu) gpuwire.GPU {
	d, state := g.handle, g.identity
	memory, status := d.GetMemoryInfo()
	state.Fault = map[nvml.Return]string{nvml.ERROR_GPU_IS_LOST: "lost from the PCI bus", nvml.ERROR_RESET_REQUIRED: "the GPU requires a reset"}[status]
	if state.Fault != "" {
		return state
	}
	state.MemoryUsedMiB = optional(memory.Used>>20, status)
	utilization, status := d.GetUtilizationRates()
	state.Utilization = optional(utilization.Gpu, status)
	state.Temperature = optional(d.GetTemperature(nvml.TEMPERATURE_GPU))
	state.PowerMilliwatts = optional(d.GetPowerUsage())
	state.UncorrectedECC, _ = d.GetTotalEccErrors(nvml.MEMORY_ERROR_TYPE_UNCORRECTED, nvml.VOLATILE_ECC)
	if s.has("nvmlDeviceGetRemappedRows") {
		if _, _, _, failed, status := d.GetRemappedRows(); status == nvml.SUCCESS && failed {
			state.Fault = "ECC row remapping has failed"
		}
	}
	s.readLinks(d, &state)
	s.readFabric(d, &state)
	if state.MIG, _ = s.migEnabled(d); state.MIG {
		state.Instances = instances(d)
	}
	g.identity.MIG, g.identity.Instances, g.identity.Clique = state.MIG, state.Instances, state.Clique
	return state
}

// readLinks runs on every sample, because links come up only after the fabric manager has started.
func (s *session) readLinks(d nvml.Device, state *gpuwire.GPU) {
	state.Links = map[string]uint32{}
	for link := range nvml.NVLINK_MAX_LINKS {
		if active, status := d.GetNvLinkState(link); status != nvml.SUCCESS {
			continue
		} else if active != nvml.FEATURE_ENABLED {
			state.LinksDown++
			continue
		}
		if s.has("nvmlDeviceGetNvLinkRemoteDeviceType") {
			if kind, status := d.GetNvLinkRemoteDeviceType(link); status == nvml.SUCCESS && kind == nvml.NVLINK_DEVICE_TYPE_SWITCH {
				state.SwitchLinks++
				continue
			}
		}
		if peer, status := d.GetNvLinkRemotePciInfo(link); status == nvml.SUCCESS {
			state.Links[address(peer)]++
		}
	}
}

// readFabric sets the clique of a GPU that has joined its fabric, and otherwise the reason why it has not. After an
// error, the clique is unchanged.
func (s *session) readFabric(d nvml.Device, state *gpuwire.GPU) {
	if !s.has("nvmlDeviceGetGpuFabricInfo") {
		return
	}
	switch info, status := d.GetGpuFabricInfo(); {
	case status != nvml.SUCCESS, info.State == nvml.GPU_FABRIC_STATE_NOT_SUPPORTED:
	case info.State != nvml.GPU_FABRIC_STATE_COMPLETED:
		state.Fabric = gpuwire.FabricNotReady
	case nvml.Return(info.Status) != nvml.SUCCESS:
		state.Fabric = "registration with Fabric Manager failed: " + nvml.Return(info.Status).Error()
	case info.ClusterUuid == [16]uint8{}: // all hosts with NVSwitches of their own report this
		state.Clique = ""
	default:
		id := info.ClusterUuid
		state.Clique = fmt.Sprintf("%x-%x-%x-%x-%x.%d", id[:4], id[4:6], id[6:8], id[8:10], id[10:], info.CliqueId)
	}
}
