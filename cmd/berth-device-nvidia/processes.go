//go:build cgo

package main

import (
	"math"
	"slices"

	"github.com/NVIDIA/go-nvml/pkg/nvml"

	"github.com/berthd/berth/internal/device/gpuwire"
)

// processes returns the processes whose memory on a GPU is known. A list that NVML cannot provide is
// left out, so the result never exceeds the real use.
func (s *session) processes(d nvml.Device) (all []gpuwire.Process) {
	for _, list := range []struct {
		function string
		mps      bool
		get      func() ([]nvml.ProcessInfo, nvml.Return)
	}{
		{"nvmlDeviceGetMPSComputeRunningProcesses", true, d.GetMPSComputeRunningProcesses},
		{"nvmlDeviceGetComputeRunningProcesses", false, d.GetComputeRunningProcesses},
		{"nvmlDeviceGetGraphicsRunningProcesses", false, d.GetGraphicsRunningProcesses},
	} {
		if !s.has(list.function+"_v3") && !s.has(list.function+"_v2") && !s.has(list.function) {
			continue
		}
		found, _ := list.get()
		for _, p := range found {
			// Every list has the whole memory of a process, which must count only once.
			listed := slices.ContainsFunc(all, func(other gpuwire.Process) bool { return other.PID == int(p.Pid) })
			if !listed && p.UsedGpuMemory != math.MaxUint64 { // NVML_VALUE_NOT_AVAILABLE
				all = append(all, gpuwire.Process{PID: int(p.Pid), MemoryMiB: p.UsedGpuMemory >> 20, MPS: list.mps})
			}
		}
	}
	return all
}
