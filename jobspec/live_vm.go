package jobspec

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// dimmMiB is the unit of memory hotplug. Linux accepts no smaller blocks.
const dimmMiB = 128

func vmObstacle(before, after decodedTask, ports bool) string {
	running := &vmChecker{task: before.task, config: before.config.(*berthv1.QemuConfig)}
	return running.obstacle(&vmChecker{task: after.task, config: after.config.(*berthv1.QemuConfig)}, ports)
}

// expandVM adds the implicit root disk and default NIC to a VM's config.
func expandVM(config proto.Message) {
	c := config.(*berthv1.QemuConfig)
	if c.GetImage() != "" && !slices.ContainsFunc(c.GetDisks(), func(d *berthv1.QemuDisk) bool { return d.GetName() == rootDisk }) {
		c.Disks = append(c.Disks, &berthv1.QemuDisk{Name: rootDisk})
	}
	if len(c.GetNics()) == 0 {
		c.Nics = []*berthv1.QemuNic{{Name: "default"}}
	}
}

// obstacle returns why the running VM cannot be updated to next, or "" if it can. The caller has
// already checked that only live fields changed.
func (m *vmChecker) obstacle(next *vmChecker, ports bool) string {
	if m.task.SharedStorage() != next.task.SharedStorage() {
		return "a running VM cannot move to other shared storage, which needs another lease"
	}
	if onlyShared := func(t *berthv1.Task) bool { return (&berthv1.Group{Tasks: []*berthv1.Task{t}}).Leased() }; onlyShared(m.task) && !onlyShared(next.task) {
		return "a running VM whose disks are all on shared storage has no directory on its node for another"
	}
	if reason := m.hotplugObstacle(next, ports); reason != "" {
		return reason
	}
	if n, limit := next.vcpus(), uint64(m.config.GetCpu().GetMax()); n > m.vcpus() && n > limit {
		return fmt.Sprintf("cpu.max does not allow %d vCPUs", n)
	}
	from, to := m.memoryMiB(), next.memoryMiB()
	switch {
	case len(next.task.GetResources().GetHugepages()) > 0:
	case to > from && to > m.config.GetMemory().GetMaxMib():
		return fmt.Sprintf("memory.max does not allow %d MiB", to)
	case to > from && (to-from)%dimmMiB != 0:
		return fmt.Sprintf("a running VM's memory can grow only by multiples of %d MiB", dimmMiB)
	case to < from && !m.config.GetBalloon():
		return "a running VM's memory cannot shrink without a balloon"
	}
	return ""
}

// hotplugObstacle checks the devices that are added or removed.
func (m *vmChecker) hotplugObstacle(next *vmChecker, ports bool) string {
	old, current := map[string]string{}, map[string]string{}
	for i, config := range []*berthv1.QemuConfig{m.config, next.config} {
		all := []map[string]string{old, current}[i]
		for _, d := range config.GetDisks() {
			all["disk "+d.GetName()] = d.GetBus()
		}
		for _, n := range config.GetNics() {
			all["nic "+n.GetName()] = n.GetModel()
		}
	}
	for _, pair := range [][2]map[string]string{{old, current}, {current, old}} {
		for _, device := range sortedKeys(pair[0]) {
			if _, both := pair[1][device]; both {
				continue
			}
			if kind := m.config.GetMachine(); kind == "pc" || kind == "microvm" {
				return fmt.Sprintf("%s cannot be hot-plugged on machine type %s", device, kind)
			}
			if model := pair[0][device]; model == "sata" || model == "e1000" {
				return fmt.Sprintf("%s cannot be hot-plugged, because it uses %s", device, model)
			}
		}
	}
	for _, d := range next.task.VolumeDisks() {
		if _, attached := old["disk "+d.Name]; d.HasImage && !attached {
			return fmt.Sprintf("the image of disk %s is written to its volume only when the VM starts", d.Name)
		}
	}
	if kind := m.config.GetMachine(); (kind == "pc" || kind == "microvm") && !sameDevices(m.task, next.task) {
		return fmt.Sprintf("host devices cannot be hot-plugged on machine type %s", kind)
	}
	if addsGPUs(m.task, next.task) {
		return "a GPU cannot be hot-plugged, because the firmware reserves too little address space for its memory"
	}
	if first := userNic(m.config); ports && first != "" && first != userNic(next.config) {
		return "the group's ports are forwarded to nic " + first
	}
	return ""
}

// addsGPUs reports whether a task requests GPUs that its earlier version does not have.
func addsGPUs(before, after *berthv1.Task) bool {
	had := slices.Clone(before.GetResources().GetDevices())
	for _, ask := range after.GetResources().GetDevices() {
		at := slices.IndexFunc(had, func(old *berthv1.DeviceAsk) bool {
			same := proto.CloneOf(old)
			same.Count = ask.GetCount()
			return proto.Equal(same, ask) && max(ask.GetCount(), 1) <= max(old.GetCount(), 1)
		})
		if at >= 0 {
			had = slices.Delete(had, at, at+1)
		} else if ask.GetKind() == "gpu" {
			return true
		}
	}
	return false
}

// userNic returns the NIC to which the host's ports are forwarded, or "".
func userNic(c *berthv1.QemuConfig) string {
	for _, n := range c.GetNics() {
		if n.GetMode() == "user" {
			return n.GetName()
		}
	}
	return ""
}
