package device

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"

	cdi "tags.cncf.io/container-device-interface/specs-go"

	"github.com/berthd/berth/agent/internal/device/pcibus"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Request lists the devices of one provider that a task was granted.
type Request struct {
	NodeID string
	// NetNS is the path of the group's network namespace; empty for the host's.
	NetNS string
	// RootFS is true if the task does not see the host's libraries.
	RootFS bool
	// Confined is true if the task can open no devices other than its own.
	Confined bool
	// Namespace is the namespace of the task's job.
	Namespace string
	// IMEXChannel is the channel that the servers have assigned to that namespace, or nil.
	IMEXChannel *uint32
	// Warn adds an event to the task.
	Warn   func(message string)
	Grants []*Grant
}

// Previous returns the result of an earlier Prepare for the same devices, or nil. The result for
// VFIO devices is not reused, because some of them may have been removed from the VM.
func (r *Request) Previous() *cdi.ContainerEdits {
	if slices.ContainsFunc(r.Grants, func(g *Grant) bool { return !g.Attached() }) ||
		!slices.ContainsFunc(r.Grants, func(g *Grant) bool { return !g.VFIO }) {
		return nil
	}
	return r.Grants[0].claim.Edits
}

// Grant is one granted device. It is valid until Prepare returns.
type Grant struct {
	*Device
	// Ask is the device block that the grant satisfies. It may be nil.
	Ask        *berthv1.DeviceAsk
	ShareMilli uint32
	// Index numbers the allocation's devices of this kind from 0.
	Index int
	// VFIO is true if the task needs the device bound to vfio-pci.
	VFIO bool

	m     *Manager
	claim *claim
	// siblings are the PCI functions that the task gets through VFIO.
	siblings []string
	// switches are the NVSwitches that a VM gets with this GPU.
	switches []string
}

// Attached reports whether an earlier Prepare succeeded for this grant since the host booted.
func (g *Grant) Attached() bool { return g.claim.Edits != nil }

// Modified reports whether an earlier Prepare has begun to change the host for this grant.
func (g *Grant) Modified() bool { return g.claim.Undo != nil || len(g.claim.Bindings) > 0 }

// Driver returns the kernel driver that the device is bound to now, or "".
func (g *Grant) Driver() string { return g.m.cfg.Bus.Link(g.Function, "driver") }

// SaveUndo stores the argument for the provider's Release. Only the first call has an effect,
// because a repeated Prepare sees its own changes.
func (g *Grant) SaveUndo(undo any) (err error) {
	if g.claim.Undo == nil {
		if g.claim.Undo, err = json.Marshal(undo); err != nil {
			return err
		}
	}
	return g.m.save(g.claim)
}

// Reprobe reinitializes the device with its default driver, now and again on release.
func (g *Grant) Reprobe() error { return g.bind("", g.GetPciAddress()) }

// BindVFIO binds the device and its auxiliary functions to vfio-pci and adds the VFIO device files
// to edits.
func (g *Grant) BindVFIO(edits *cdi.ContainerEdits) error {
	if g.GetPciAddress() == "" || g.claim.Shared {
		return Unusable("%s %s cannot be bound to VFIO: it is not a whole PCI function", g.GetKind(), g.GetId())
	}
	bus := g.m.cfg.Bus
	group := bus.Link(g.GetPciAddress(), "iommu_group")
	if group == "" {
		return Unusable("%s %s has no IOMMU group", g.GetKind(), g.GetId()).
			WithRemedy("enable the IOMMU in the firmware and on the kernel command line (intel_iommu=on)")
	}
	if !g.Attached() {
		functions, err := g.groupFunctions(group)
		if err != nil {
			return err
		}
		if err := g.bind(pcibus.VFIO, append(functions, g.unboundSwitches()...)...); err != nil {
			return err
		}
	}
	AddDeviceFiles(edits, bus.Root, "/dev/vfio/vfio", "/dev/vfio/"+group)
	return nil
}

// groupFunctions returns the functions to bind. Members of an IOMMU group can access each other's
// memory, so each must be a bridge, granted to the task, or an auxiliary function of a granted card.
func (g *Grant) groupFunctions(group string) ([]string, error) {
	bus, address := g.m.cfg.Bus, g.GetPciAddress()
	functions := []string{address}
	for _, member := range bus.List(address, "iommu_group/devices") {
		class := strings.TrimPrefix(bus.Read(member, "class"), "0x")
		// GPUs come with audio (04) and USB (0c) functions.
		auxiliary := strings.HasPrefix(class, "04") || strings.HasPrefix(class, "0c")
		sameCard := func(other string) bool { return strings.Split(other, ".")[0] == strings.Split(member, ".")[0] }
		switch {
		case strings.HasPrefix(class, "0604"), slices.Contains(g.siblings, member), slices.Contains(g.switches, member):
		case auxiliary && sameCard(address):
			functions = append(functions, member)
		case auxiliary && slices.ContainsFunc(g.siblings, sameCard):
		default:
			return nil, Unusable("%s %s shares IOMMU group %s with %s, which was not granted to the task", g.GetKind(), g.GetId(), group, member).
				WithRemedy("request both devices, move one to another slot, or enable ACS in the firmware")
		}
	}
	return functions, nil
}

// bind records the original binding of each function and then changes it.
func (g *Grant) bind(driver string, functions ...string) error {
	bus, c, hw := g.m.cfg.Bus, g.claim, g.m.currentHardware()
	var originals []pcibus.Binding
	for _, address := range functions {
		if slices.ContainsFunc(c.Bindings, func(b pcibus.Binding) bool { return b.Address == address }) {
			continue
		}
		if reason := FindFunction(hw, address).GetProtected(); reason != "" {
			return Unusable("PCI function %s cannot be taken from the host: it is the %s", address, reason)
		}
		if bus.Busy(address) {
			return Unusable("PCI function %s is in use by a process outside Berth", address)
		}
		originals = append(originals, bus.Binding(address))
	}
	c.Bindings = append(c.Bindings, originals...)
	if err := g.m.save(c); err != nil {
		return err
	}
	for _, address := range functions {
		if err := bus.Bind(address, driver); errors.Is(err, pcibus.ErrUnbinding) {
			g.m.Changed()
			return Unusable("rebinding %s: %w", address, err).WithRemedy("%s, and bind the device to vfio-pci at boot", unbindingRemedy)
		} else if err != nil {
			return problem.New(problem.Unavailable, field, "rebinding %s: %w", address, err)
		}
	}
	return nil
}

const (
	field           = "resources.devices"
	unbindingRemedy = "stop the processes and kernel modules that use it (such as nvidia_drm) or reboot the host"
)

// Unusable returns an error that fails the allocation without restarts on this node.
func Unusable(format string, args ...any) *problem.Error {
	return problem.New(problem.Unsupported, field, format, args...)
}

// assignAsks sets the Ask of each grant. Grants do not name their device block, but the scheduler
// lists them in block order, with the blocks that have "near" last.
func assignAsks(grants []*Grant, asks []*berthv1.DeviceAsk) {
	var slots []*berthv1.DeviceAsk
	for _, near := range []bool{false, true} {
		for _, ask := range asks {
			if (ask.GetNear() != "") == near {
				slots = append(slots, slices.Repeat([]*berthv1.DeviceAsk{ask}, int(max(ask.GetCount(), 1)))...)
			}
		}
	}
	fits := func(g *Grant, ask *berthv1.DeviceAsk) bool {
		return g.GetKind() == ask.GetKind() && (ask.GetNetwork() == "" || ask.GetNetwork() == g.GetAttributes()["network"])
	}
	if !slices.EqualFunc(grants, slots, fits) { // an external scheduler may use another order: match named networks first
		slices.SortStableFunc(slots, func(a, b *berthv1.DeviceAsk) int { return strings.Compare(b.GetNetwork(), a.GetNetwork()) })
	}
	for _, ask := range slots {
		if i := slices.IndexFunc(grants, func(g *Grant) bool { return g.Ask == nil && fits(g, ask) }); i >= 0 {
			grants[i].Ask = ask
		}
	}
}
