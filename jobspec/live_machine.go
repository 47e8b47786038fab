package jobspec

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// dimmMiB is what a machine's memory grows by while it runs: Linux takes no smaller pieces.
const dimmMiB = 128

func vmObstacle(before, after decodedTask, ports bool) string {
	running := &machine{task: before.task, config: before.config.(*berthv1.QemuConfig)}
	return running.obstacle(&machine{task: after.task, config: after.config.(*berthv1.QemuConfig)}, ports)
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

// obstacle says why a running machine cannot come to what next is though each field that
// differs can change: what it has no room for; "": it can.
func (m *machine) obstacle(next *machine, ports bool) string {
	if m.task.SharedStorage() != next.task.SharedStorage() {
		return "a running machine comes to no other shared storage, whose lease it would need"
	}
	if why := m.places(next, ports); why != "" {
		return why
	}
	if n, most := next.vcpus(), uint64(m.config.GetCpu().GetMax()); n > m.vcpus() && n > most {
		return fmt.Sprintf("cpu.max leaves no room for %d vCPUs", n)
	}
	from, to := m.memoryMiB(), next.memoryMiB()
	switch {
	case len(next.task.GetResources().GetHugepages()) > 0:
	case to > from && to > m.config.GetMemory().GetMaxMib():
		return fmt.Sprintf("memory.max leaves no room for %d MiB", to)
	case to > from && (to-from)%dimmMiB != 0:
		return fmt.Sprintf("a running machine's memory grows by multiples of %d MiB", dimmMiB)
	case to < from && !m.config.GetBalloon():
		return "without a balloon the guest gives no memory back"
	}
	return ""
}

// places looks at what is plugged in and out.
func (m *machine) places(next *machine, ports bool) string {
	old, now := map[string]string{}, map[string]string{}
	for i, config := range []*berthv1.QemuConfig{m.config, next.config} {
		all := []map[string]string{old, now}[i]
		for _, d := range config.GetDisks() {
			all["disk "+d.GetName()] = d.GetBus()
		}
		for _, n := range config.GetNics() {
			all["nic "+n.GetName()] = n.GetModel()
		}
	}
	for _, pair := range [][2]map[string]string{{old, now}, {now, old}} {
		for _, what := range sortedKeys(pair[0]) {
			if _, both := pair[1][what]; both {
				continue
			}
			if kind := m.config.GetMachine(); kind == "pc" || kind == "microvm" {
				return fmt.Sprintf("%s comes or goes, and a machine %s must be off for that", what, kind)
			}
			if how := pair[0][what]; how == "sata" || how == "e1000" {
				return fmt.Sprintf("%s comes or goes, and is %s: the machine must be off for that", what, how)
			}
		}
	}
	if kind := m.config.GetMachine(); (kind == "pc" || kind == "microvm") && !sameDevices(m.task, next.task) {
		return fmt.Sprintf("a device of the host comes or goes, and a machine %s must be off for that", kind)
	}
	if first := userNic(m.config); ports && first != "" && first != userNic(next.config) {
		return "the group's ports lead to the nic " + first
	}
	return ""
}

// userNic is the interface that ports of the host lead to; "": none.
func userNic(c *berthv1.QemuConfig) string {
	for _, n := range c.GetNics() {
		if n.GetMode() == "user" {
			return n.GetName()
		}
	}
	return ""
}
