package device

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// Discover adds the offered devices to hw, and fails allocations whose devices have failed.
func (m *Manager) Discover(hw *berthv1.Hardware) {
	snapshot := proto.CloneOf(hw)
	hw.Warnings = append(hw.Warnings, m.loadWarnings...)
	var found []*Device
	for _, p := range m.cfg.Providers {
		devices, warnings := p.Discover(snapshot)
		for _, d := range devices {
			d.Provider = p.Name()
		}
		found, hw.Warnings = append(found, devices...), append(hw.Warnings, warnings...)
	}
	markFabric(found, snapshot, m.cfg.Selection)

	m.mu.Lock()
	devices := m.merge(found, hw)
	hw.Warnings = append(hw.Warnings, m.cfg.Selection.warnings(slices.Concat(found, devices), hw)...)
	linkBySwitch(devices)
	m.hardware, m.devices = snapshot, map[string]*Device{}
	for _, d := range devices {
		m.devices[d.GetId()] = d
		hw.Devices = append(hw.Devices, d.Device)
	}
	m.mu.Unlock()
	m.failHolders()
}

// merge returns the claimed devices, plus the discovered devices in found that can be offered. The
// caller holds m.mu.
func (m *Manager) merge(found []*Device, hw *berthv1.Hardware) (devices []*Device) {
	kinds := map[string]bool{}
	for _, c := range m.claims {
		if !slices.ContainsFunc(devices, func(d *Device) bool { return d.GetId() == c.Device.GetId() }) {
			d := withHealth(c.Device, found, hw)
			if !m.cfg.Selection.Offers(d) {
				d.Occupy("excluded by the agent configuration")
			}
			if d.Function != "" && m.cfg.Bus.Unbinding(d.Function) { // the claim lasts until the driver is restored
				d.Withhold("waiting for its driver to release it; if this lasts, " + unbindingRemedy)
			}
			devices, kinds[d.GetKind()] = append(devices, d), true
		}
	}
	seen, dropped := slices.Clone(devices), 0
	for _, d := range found {
		if slices.ContainsFunc(seen, d.overlaps) {
			continue
		}
		seen = append(seen, d) // record excluded devices too, or the next provider would offer them
		switch {
		case !m.cfg.Selection.Offers(d):
		case len(devices) >= topology.MaxDevices || !kinds[d.GetKind()] && len(kinds) >= topology.MaxKinds:
			dropped++
		default:
			if d.InUse {
				d.Occupy("in use outside Berth")
			}
			if m.locked[d.Function] {
				d.Occupy("being reconfigured")
			}
			devices, kinds[d.GetKind()] = append(devices, d), true
		}
	}
	if dropped > 0 {
		hw.Warnings = append(hw.Warnings, fmt.Sprintf("%d devices are not offered: a node has at most %d devices of %d kinds", dropped, topology.MaxDevices, topology.MaxKinds))
	}
	slices.SortFunc(devices, func(a, b *Device) int {
		return cmp.Or(cmp.Compare(a.GetKind(), b.GetKind()), cmp.Compare(a.GetId(), b.GetId()))
	})
	return devices
}

// withHealth returns a held device as it was when it was claimed, with its current health.
// Attaching a device hides attributes from the host, such as the memory of a GPU bound to VFIO.
func withHealth(held *Device, found []*Device, hw *berthv1.Hardware) *Device {
	d := *held
	d.Device = proto.CloneOf(held.Device)
	wasInSysfs := d.GetAttributes()["pci.device"] != ""
	switch i := slices.IndexFunc(found, func(f *Device) bool { return f.GetId() == d.GetId() }); {
	case i >= 0:
		d.Healthy, d.HealthReason, d.failed = found[i].GetHealthy(), found[i].GetHealthReason(), found[i].failed
	case wasInSysfs && len(hw.GetPci()) > 0 && FindFunction(hw, d.Function) == nil:
		d.Fail("lost from the PCI bus")
	default:
		d.Withhold("not currently reported by the " + d.Provider + " provider")
	}
	return &d
}

// overlaps reports whether two devices may be the same hardware.
func (d *Device) overlaps(other *Device) bool {
	return d.GetId() == other.GetId() ||
		d.Provider != other.Provider && (d.Function != "" && d.Function == other.Function || d.covers(other) || other.covers(d))
}

func (d *Device) covers(other *Device) bool {
	return d.Covers != "" && d.Covers == other.GetAttributes()["pci.vendor"] &&
		slices.Contains([]string{KindGPU, KindMIG, KindAccelerator}, other.GetKind())
}

// linkBySwitch links GPUs behind one PCIe switch, so that the scheduler prefers them to GPUs that
// share only a root complex. It skips GPUs that have a faster interconnect, such as NVLink.
func linkBySwitch(devices []*Device) {
	for _, d := range devices {
		upstream := d.GetAttributes()["pci.switch"]
		if d.GetKind() != KindGPU || upstream == "" || len(d.GetLinks()) > 0 || d.GetAttributes()[topology.NVLink] != "" {
			continue
		}
		for _, peer := range devices {
			if peer != d && peer.GetKind() == KindGPU && peer.GetAttributes()["pci.switch"] == upstream {
				d.Links = append(d.Links, &berthv1.DeviceLink{Peer: peer.GetId(), Type: "pcie-switch", Lanes: 1})
			}
		}
	}
}

// failHolders fails each allocation that holds a failed device, once.
func (m *Manager) failHolders() {
	var calls []func()
	m.mu.Lock()
	for _, c := range m.claims {
		if d, fail := m.devices[c.Device.GetId()], c.fail; d != nil && d.failed && fail != nil && !c.revoked {
			c.fail = nil
			calls = append(calls, func() { fail(d.unhealthyMessage()) })
		}
	}
	m.mu.Unlock()
	for _, call := range calls {
		call()
	}
}

func (d *Device) unhealthyMessage() string {
	return fmt.Sprintf("%s %s is unhealthy: %s", d.GetKind(), d.GetId(), d.GetHealthReason())
}
