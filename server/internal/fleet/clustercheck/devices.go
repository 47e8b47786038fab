package clustercheck

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const vfioDriver = "vfio-pci"

// deviceSet is the devices of a host that one task can test, because they have the same kind and kernel driver.
type deviceSet struct {
	kind, driver string
	// plugin is the resource of the kubelet plugin that provides the devices, or "".
	plugin string
}

// needsVFIO reports whether only VMs can use the devices. Those without a driver are bound to vfio-pci for the test.
func (s deviceSet) needsVFIO(n *berthv1.Node) bool {
	return s.driver == vfioDriver || s.driver == "" && s.plugin == "" && n.GetHardware().GetSimulated() == ""
}

// devicesOf returns a node's free devices of some kinds, the number of those in use, and an unhealthy one or nil.
func (t *run) devicesOf(n *berthv1.Node, kinds ...string) (free map[deviceSet]uint32, busy int, unhealthy *berthv1.Device) {
	view, granted := t.Store.View(), map[string]bool{}
	for a := range view.AllocRowsByNode(n.GetId()) {
		for _, task := range a.Assignment().GetTasks() {
			for _, d := range task.GetDevices() {
				granted[d.GetId()] = granted[d.GetId()] || a.HoldsGrant()
			}
		}
	}
	free = map[deviceSet]uint32{}
	for _, d := range view.Node(n.GetId()).GetHardware().GetDevices() {
		switch {
		case !slices.Contains(kinds, d.GetKind()):
		case d.GetAttributes()["occupied"] != "":
			busy++
		case !d.GetHealthy():
			unhealthy = cmp.Or(unhealthy, d)
		case granted[d.GetId()]:
			busy++
		default:
			free[deviceSet{d.GetKind(), d.GetAttributes()["driver"], d.GetAttributes()["resource"]}]++
		}
	}
	return free, busy, unhealthy
}

func sorted(free map[deviceSet]uint32) []deviceSet {
	return slices.SortedFunc(maps.Keys(free), func(a, b deviceSet) int { return cmp.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
}

// deviceGroup returns a group that holds some devices of a set. It takes none from its driver.
func deviceGroup(n *berthv1.Node, set deviceSet, count uint32) (*berthv1.Group, error) {
	g, err := probeGroup(n)
	if err != nil {
		return nil, err
	}
	ask := &berthv1.DeviceAsk{
		Kind: set.kind, Count: count, Vfio: set.needsVFIO(n), Constraints: []*berthv1.Constraint{having("driver", set.driver), having("resource", set.plugin)},
	}
	g.Tasks[0].Resources = &berthv1.Resources{MemoryMib: 256, Devices: []*berthv1.DeviceAsk{ask}}
	return g, nil
}

func having(attribute, value string) *berthv1.Constraint {
	if value == "" {
		return &berthv1.Constraint{Attribute: attribute, Operator: "not_set"}
	}
	return &berthv1.Constraint{Attribute: attribute, Operator: "=", Value: value}
}

// deviceProbe returns the arguments of the probe for a set. whole is set if no GPU of the host is in use.
func deviceProbe(n *berthv1.Node, set deviceSet, count uint32, whole bool) []string {
	number := strconv.Itoa(int(count))
	switch {
	case n.GetHardware().GetSimulated() != "" || set.plugin != "":
		return []string{"granted", set.kind, number}
	case set.needsVFIO(n):
		return []string{"open", "1", "/dev/vfio/[0-9]*"} // several devices can share an IOMMU group
	case set.kind == "vf":
		return []string{"vf"}
	case set.driver != "nvidia":
		return []string{"open", number, "/dev/dri/renderD*", "/dev/accel/*"}
	case set.kind == "mig":
		return []string{"open", number, "/dev/nvidia-caps/*"}
	case whole:
		return []string{"nvidia", "dcgm"}
	}
	return []string{"nvidia"}
}

func unhealthyDevice(n *berthv1.Node, d *berthv1.Device) *result {
	return failed("%s %s is unhealthy: %s", d.GetKind(), d.GetId(), d.GetHealthReason()).then("see berth node topology %s", n.GetName())
}

func (t *run) testGPUs(ctx context.Context, n *berthv1.Node) *result {
	free, busy, unhealthy := t.devicesOf(n, "gpu", "mig")
	switch {
	case unhealthy != nil:
		return unhealthyDevice(n, unhealthy)
	case len(free) == 0 && busy == 0:
		return nil
	case len(free) == 0:
		return skipped("all GPUs are in use")
	}
	tested, notes := uint32(0), ""
	for _, set := range sorted(free) {
		g, err := deviceGroup(n, set, free[set])
		if err != nil {
			return resultOf(err, "")
		}
		g.Network.Mode = "host" // DCGM's host engine listens on the loopback interface
		r, err := t.probeOnce(ctx, n, g, deviceProbe(n, set, free[set], busy == 0 && len(free) == 1)...)
		if err != nil {
			return resultOf(err, "see the kernel's log and the GPU driver's tools on the host")
		}
		if tested += free[set]; r.Diagnosed {
			notes = " (DCGM)"
		}
	}
	if n.GetHardware().GetSimulated() != "" {
		notes = " (simulated)"
	}
	if busy > 0 {
		notes += fmt.Sprintf(", %d in use", busy)
	}
	return passed(fmt.Sprintf("%d ok%s", tested, notes))
}

func (t *run) testVF(ctx context.Context, n *berthv1.Node) *result {
	free, busy, unhealthy := t.devicesOf(n, "vf")
	switch {
	case unhealthy != nil:
		return unhealthyDevice(n, unhealthy)
	case len(free) == 0 && busy == 0:
		return nil
	case len(free) == 0:
		return skipped("all virtual functions are in use")
	}
	set := sorted(free)[0]
	g, err := deviceGroup(n, set, 1)
	if err == nil {
		_, err = t.probeOnce(ctx, n, g, deviceProbe(n, set, 1, false)...)
	}
	if err != nil {
		return resultOf(err, "check the link of the physical function, and the agent's sriov block")
	}
	return passed("ok")
}
