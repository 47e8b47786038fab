package qemu

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/internal/network"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/problem"
	"github.com/berthd/berth/scheduler/topology"
)

// sysPCI is the sysfs directory of the PCI bus.
const sysPCI = "/sys/bus/pci"

// devicesOf returns the granted devices and their NVSwitches, with the IOMMU groups of those that have a PCI address.
func devicesOf(t *drivers.Task) ([]machine.Device, error) {
	var all []machine.Device
	for i, grant := range t.Grant.GetDevices() {
		if i >= len(t.Devices) || t.Devices[i].GetId() != grant.GetId() {
			return nil, problem.New(problem.Unavailable, "resources.devices", "device %s no longer exists on the node", grant.GetId())
		}
		d := t.Devices[i]
		dev := machine.Device{ID: d.GetId(), Kind: d.GetKind(), Address: d.GetPciAddress(), Cell: int(d.GetCell())}
		if dev.Address != "" {
			dev.Group = groupOf(sysPCI, dev.Address)
		}
		all = append(all, dev)
	}
	switches, _ := topology.SwitchesFor(t.Devices) // the agent has refused a part of a fabric
	for _, address := range switches {
		all = append(all, machine.Device{ID: address, Kind: "nvswitch", Address: address, Cell: -1, Group: groupOf(sysPCI, address)})
	}
	return all, nil
}

// groupOf lists the members of a function's IOMMU group. It is empty without an IOMMU.
func groupOf(sys, address string) []machine.Function {
	members, _ := os.ReadDir(filepath.Join(sys, "devices", address, "iommu_group", "devices"))
	var group []machine.Function
	for _, m := range members {
		dir := filepath.Join(sys, "devices", m.Name())
		group = append(group, machine.Function{
			Address: m.Name(), Class: readAttribute(dir, "class"), Words: readAttribute(dir, "vendor") + ":" + readAttribute(dir, "device"),
		})
	}
	return group
}

func readAttribute(dir, file string) string {
	b, _ := os.ReadFile(filepath.Join(dir, file))
	return strings.TrimSpace(string(b))
}

// binding is a PCI function assigned to a VM, and its previous driver, if any.
type binding struct {
	Address string `json:"address"`
	Driver  string `json:"driver,omitempty"`
}

const vfio = "vfio-pci"

func driverOf(address string) string {
	link, err := os.Readlink(filepath.Join(sysPCI, "devices", address, "driver"))
	if err != nil {
		return ""
	}
	return filepath.Base(link)
}

// planBinding determines the functions to bind to vfio-pci, without changing anything. It rejects
// an IOMMU group that another process has open.
func planBinding(addresses []string) ([]binding, error) {
	var plan []binding
	for _, a := range addresses {
		if !exists(filepath.Join(sysPCI, "devices", a)) {
			return nil, problem.New(problem.Unavailable, "resources.devices", "PCI function %s no longer exists on the node", a)
		}
		group, err := os.Readlink(filepath.Join(sysPCI, "devices", a, "iommu_group"))
		if err != nil {
			return nil, problem.New(problem.Unavailable, "resources.devices", "%s has no IOMMU group", a).
				WithRemedy("enable the IOMMU in the firmware, and boot with intel_iommu=on or amd_iommu=on")
		}
		if err := checkGroupFree(filepath.Base(group)); err != nil {
			return nil, problem.New(problem.Unavailable, "resources.devices", "%s: %w", a, err)
		}
		plan = append(plan, binding{Address: a, Driver: driverOf(a)})
	}
	return plan, nil
}

// checkGroupFree fails if an IOMMU group is in use. VFIO allows only one process to open it.
func checkGroupFree(group string) error {
	f, err := os.OpenFile("/dev/vfio/"+group, os.O_RDWR, 0)
	if errors.Is(err, syscall.EBUSY) {
		return fmt.Errorf("IOMMU group %s is in use by another process", group)
	}
	if err == nil {
		f.Close()
	}
	return nil // the file exists only while the functions are bound to vfio-pci
}

// bind binds the functions to vfio-pci and makes QEMU's user the owner of their groups. QEMU must
// open hotplugged devices itself, because its vfio-pci device does not accept a descriptor.
func bind(plan []binding, owner hostUser) error {
	for _, b := range plan {
		if b.Driver == vfio {
			continue
		}
		if err := rebind(b.Address, b.Driver, vfio); err != nil {
			return problem.New(problem.Unavailable, "resources.devices", "binding %s to vfio-pci: %w", b.Address, err).
				WithRemedy("load the vfio-pci module on the node")
		}
	}
	return chownGroups(sysPCI, "/dev/vfio", plan, owner)
}

// unbind returns the functions to their previous drivers.
func unbind(plan []binding) error {
	// Functions that were already bound to vfio-pci stay bound, so reset their owner.
	errs := []error{chownGroups(sysPCI, "/dev/vfio", plan, hostUser{})}
	for _, b := range plan {
		current := driverOf(b.Address)
		// The agent binds granted functions in advance, and may already have restored them.
		if b.Driver == vfio || current == b.Driver || !exists(filepath.Join(sysPCI, "devices", b.Address)) {
			continue
		}
		errs = append(errs, rebind(b.Address, current, b.Driver))
	}
	return errors.Join(errs...)
}

// chownGroups changes the owner of the functions' IOMMU group files in dev.
func chownGroups(sys, dev string, plan []binding, owner hostUser) error {
	for _, b := range plan {
		group, err := os.Readlink(filepath.Join(sys, "devices", b.Address, "iommu_group"))
		if err == nil {
			err = os.Chown(filepath.Join(dev, filepath.Base(group)), int(owner.UID), int(owner.GID))
		}
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return unavailable("changing the owner of a VFIO device", err)
		}
	}
	return nil
}

// rebind moves a function from one driver to another. Either name may be empty.
func rebind(address, from, to string) error {
	write := func(file, text string) error { return os.WriteFile(file, []byte(text), 0) }
	override := to
	if to != vfio {
		override = "" // let the kernel choose
	}
	if err := write(filepath.Join(sysPCI, "devices", address, "driver_override"), override+"\n"); err != nil {
		return err
	}
	if from != "" {
		if err := write(filepath.Join(sysPCI, "drivers", from, "unbind"), address); err != nil {
			return err
		}
	}
	if to == "" {
		return nil
	}
	return write(filepath.Join(sysPCI, "drivers_probe"), address)
}

// setVFMACs sets the MAC addresses of the VFs among functions from their nic blocks. QEMU cannot do
// that for a passed-through function. The agent restores the address when it releases the VF.
func setVFMACs(functions []binding, macs map[string]string) error {
	for _, f := range functions {
		if mac := macs[f.Address]; mac != "" {
			if err := network.SetVFMAC(f.Address, mac); err != nil {
				return problem.New(problem.Unavailable, "config.nic", "setting the MAC address of VF %s: %w", f.Address, err)
			}
		}
	}
	return nil
}
