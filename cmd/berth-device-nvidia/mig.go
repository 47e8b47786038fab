//go:build cgo

package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/NVIDIA/go-nvml/pkg/nvml"

	"github.com/berthd/berth/internal/device/gpuwire"
)

func (s *session) migEnabled(d nvml.Device) (enabled, supported bool) {
	if !s.has("nvmlDeviceGetMigMode") {
		return false, false
	}
	current, _, status := d.GetMigMode()
	return status == nvml.SUCCESS && current == nvml.DEVICE_MIG_ENABLE, status == nvml.SUCCESS
}

// profileName returns a name such as "3g.40gb". The size is rounded up to a multiple of one eighth
// of the GPU's memory.
func profileName(d nvml.Device, sliceCount uint32, memoryMiB uint64) string {
	memory, _ := d.GetMemoryInfo()
	totalMiB := float64(max(memory.Total>>20, 1))
	eighths := math.Ceil(8 * float64(memoryMiB) / totalMiB)
	return fmt.Sprintf("%dg.%.0fgb", sliceCount, math.Round(eighths/8*math.Ceil(totalMiB/1024)))
}

func instances(d nvml.Device) (all []gpuwire.Instance) {
	count, _ := d.GetMaxMigDeviceCount()
	for i := range count {
		mig, status := d.GetMigDeviceHandleByIndex(i)
		if status != nvml.SUCCESS {
			continue
		}
		uuid, uuidStatus := mig.GetUUID()
		size, sizeStatus := mig.GetAttributes()
		gi, giStatus := mig.GetGpuInstanceId()
		ci, ciStatus := mig.GetComputeInstanceId()
		if cmp.Or(uuidStatus, sizeStatus, giStatus, ciStatus) != nvml.SUCCESS {
			continue
		}
		profile := profileName(d, size.GpuInstanceSliceCount, size.MemorySizeMB)
		if size.ComputeInstanceSliceCount != size.GpuInstanceSliceCount {
			profile = fmt.Sprintf("%dc.%s", size.ComputeInstanceSliceCount, profile)
		}
		memory, status := mig.GetMemoryInfo()
		all = append(all, gpuwire.Instance{
			UUID: uuid, Profile: profile, GPUInstance: gi, ComputeInstance: ci,
			MemoryMiB: size.MemorySizeMB, MemoryUsedMiB: optional(memory.Used>>20, status),
		})
	}
	return all
}

// partition replaces a GPU's instances, and restores the previous layout if that fails.
func (s *session) partition(uuid string, profiles []string) error {
	d, status := s.lib.DeviceGetHandleByUUID(uuid)
	if status != nvml.SUCCESS {
		return status
	}
	if _, supported := s.migEnabled(d); !supported {
		return errors.New("the GPU does not support MIG")
	}
	if processes, _ := d.GetComputeRunningProcesses(); len(processes) > 0 {
		return fmt.Errorf("process %d is using the GPU", processes[0].Pid)
	}
	var previous []string
	for _, instance := range instances(d) {
		previous = append(previous, instance.Profile)
	}
	if len(previous) > 0 { // profiles can be listed only in MIG mode
		if _, err := resolve(d, profiles); err != nil {
			return err
		}
	}
	err := setLayout(d, profiles)
	if err != nil {
		if undoErr := setLayout(d, previous); undoErr != nil {
			return fmt.Errorf("%w; restoring the previous layout also failed: %w", err, undoErr)
		}
	}
	return err
}

func setLayout(d nvml.Device, profiles []string) error {
	if err := destroyInstances(d); err != nil {
		return fmt.Errorf("destroying an instance: %w", err)
	}
	mode := nvml.DEVICE_MIG_DISABLE
	if len(profiles) > 0 {
		mode = nvml.DEVICE_MIG_ENABLE
	}
	if current, pending, _ := d.GetMigMode(); current != mode || pending != mode {
		if activation, status := d.SetMigMode(mode); cmp.Or(status, activation) != nvml.SUCCESS {
			return fmt.Errorf("changing the MIG mode: %w; stop other NVML clients such as DCGM", cmp.Or(status, activation))
		}
	}
	infos, err := resolve(d, profiles)
	if err != nil {
		return err
	}
	for _, info := range infos {
		if err := createInstance(d, info); err != nil {
			return fmt.Errorf("creating instance %s: %w", profileName(d, info.SliceCount, info.MemorySizeMB), err)
		}
	}
	return nil
}

func gpuProfiles(d nvml.Device) (all []nvml.GpuInstanceProfileInfo) {
	for i := range nvml.GPU_INSTANCE_PROFILE_COUNT {
		if info, status := d.GetGpuInstanceProfileInfo(i); status == nvml.SUCCESS && info.InstanceCount > 0 {
			all = append(all, info)
		}
	}
	return all
}

func computeProfiles(gi nvml.GpuInstance) (all []nvml.ComputeInstanceProfileInfo) {
	for i := range nvml.COMPUTE_INSTANCE_PROFILE_COUNT {
		if info, status := gi.GetComputeInstanceProfileInfo(i, nvml.COMPUTE_INSTANCE_ENGINE_PROFILE_SHARED); status == nvml.SUCCESS && info.InstanceCount > 0 {
			all = append(all, info)
		}
	}
	return all
}

// resolve looks up profiles and orders them largest first, because large profiles have the fewest
// possible placements.
func resolve(d nvml.Device, names []string) (infos []nvml.GpuInstanceProfileInfo, err error) {
	byName := map[string]nvml.GpuInstanceProfileInfo{}
	for _, info := range slices.Backward(gpuProfiles(d)) { // plain profiles override their variants
		byName[profileName(d, info.SliceCount, info.MemorySizeMB)] = info
	}
	for _, name := range names {
		info, ok := byName[name]
		if !ok {
			return nil, fmt.Errorf("unknown MIG profile %q; the GPU supports %s", name, strings.Join(slices.Sorted(maps.Keys(byName)), ", "))
		}
		infos = append(infos, info)
	}
	slices.SortFunc(infos, func(a, b nvml.GpuInstanceProfileInfo) int {
		return cmp.Or(cmp.Compare(b.SliceCount, a.SliceCount), cmp.Compare(b.MemorySizeMB, a.MemorySizeMB))
	})
	return infos, nil
}

func createInstance(d nvml.Device, info nvml.GpuInstanceProfileInfo) error {
	gi, status := d.CreateGpuInstance(&info)
	if status != nvml.SUCCESS {
		return status
	}
	for _, compute := range computeProfiles(gi) {
		if compute.SliceCount == info.SliceCount {
			_, status := gi.CreateComputeInstance(&compute)
			return check(status)
		}
	}
	return errors.New("no compute profile spans the whole instance")
}

func destroyInstances(d nvml.Device) error {
	for _, info := range gpuProfiles(d) {
		gis, status := d.GetGpuInstances(&info)
		if status != nvml.SUCCESS {
			return status
		}
		for _, gi := range gis {
			for _, compute := range computeProfiles(gi) {
				cis, status := gi.GetComputeInstances(&compute)
				for i := 0; status == nvml.SUCCESS && i < len(cis); i++ {
					status = cis[i].Destroy()
				}
				if status != nvml.SUCCESS {
					return status
				}
			}
			if err := check(gi.Destroy()); err != nil {
				return err
			}
		}
	}
	return nil
}
