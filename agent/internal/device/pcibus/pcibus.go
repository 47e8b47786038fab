// Package pcibus reads and changes the driver bindings and VF counts of PCI functions through
// sysfs. Device providers call it; it keeps no state.
package pcibus

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// VFIO is the driver that passes a PCI function through to a VM or a userspace driver.
const VFIO = "vfio-pci"

// Bus is the PCI bus of the host below Root.
type Bus struct {
	Root string
	// Store replaces writes to sysfs in tests.
	Store func(path, value string) error
	// UnbindTimeout is how long a driver may take to release a function. The default is one minute.
	UnbindTimeout time.Duration
}

// Path returns a path below a function's sysfs directory.
func (b Bus) Path(address string, elem ...string) string {
	return filepath.Join(b.Root, "sys/bus/pci/devices", address, filepath.Join(elem...))
}

// Read returns an attribute of a function, or "" if it is unreadable.
func (b Bus) Read(address, attribute string) string {
	data, _ := os.ReadFile(b.Path(address, attribute))
	return strings.TrimSpace(string(data))
}

// Write sets an attribute of a function.
func (b Bus) Write(address, attribute, value string) error {
	return b.store(b.Path(address, attribute), value)
}

func (b Bus) store(path, value string) error {
	if b.Store != nil {
		return b.Store(path, value)
	}
	return os.WriteFile(path, []byte(value+"\n"), 0o600)
}

// List returns the entries of a directory of a function.
func (b Bus) List(address, dir string) (names []string) {
	entries, _ := os.ReadDir(b.Path(address, dir))
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// Link returns the last element of a symlink's target, or "" if there is no such link.
func (b Bus) Link(address, name string) string {
	target, err := os.Readlink(b.Path(address, name))
	if err != nil {
		return ""
	}
	return filepath.Base(target)
}

// Exists reports whether the function is on the bus.
func (b Bus) Exists(address string) bool {
	_, err := os.Stat(b.Path(address))
	return err == nil
}

// Busy reports whether a process has the function's VFIO group open.
func (b Bus) Busy(address string) bool {
	f, err := os.OpenFile(filepath.Join(b.Root, "dev/vfio", b.Link(address, "iommu_group")), os.O_RDWR, 0)
	if err == nil {
		f.Close()
	}
	return errors.Is(err, syscall.EBUSY)
}

// Binding is the driver configuration of a function.
type Binding struct {
	Address  string `json:"address"`
	Driver   string `json:"driver,omitempty"`
	Override string `json:"override,omitempty"`
}

// Binding returns the current binding of a function.
func (b Bus) Binding(address string) Binding {
	return Binding{address, b.Link(address, "driver"), strings.TrimPrefix(b.Read(address, "driver_override"), "(null)")}
}

// Bind detaches a function from its driver and attaches it to driver, or to the kernel's default
// driver if driver is empty. Binding to vfio-pci is a no-op if the function is already bound to
// it.
func (b Bus) Bind(address, driver string) error {
	if err := b.checkNotUnbinding(address); err != nil {
		return err
	}
	if driver == VFIO {
		if b.Link(address, "driver") == VFIO {
			return nil
		}
		if err := b.loadVFIO(); err != nil {
			return err
		}
	}
	if err := b.Write(address, "driver_override", driver); err != nil {
		return err
	}
	if err := b.unbind(address); err != nil {
		return err
	}
	if err := b.store(filepath.Join(b.Root, "sys/bus/pci/drivers_probe"), address); err != nil {
		return err
	}
	if driver != "" && b.Link(address, "driver") != driver {
		return fmt.Errorf("driver %s did not accept %s; see the kernel log", driver, address)
	}
	return nil
}

func (b Bus) hasDriver(name string) bool {
	_, err := os.Stat(filepath.Join(b.Root, "sys/bus/pci/drivers", name))
	return err == nil
}

func (b Bus) loadVFIO() error {
	if !b.hasDriver(VFIO) && b.Root == "/" {
		_ = exec.Command("modprobe", VFIO).Run() // checked below
	}
	if !b.hasDriver(VFIO) {
		return errors.New("the kernel module vfio-pci is not available; install and load it")
	}
	return nil
}

// Restore returns a function to an earlier binding from any intermediate state. The driver probes
// the function again, which recreates its interfaces in the host's network namespace.
func (b Bus) Restore(to Binding) error {
	if !b.Exists(to.Address) {
		return nil
	}
	err := b.checkNotUnbinding(to.Address)
	if err != nil {
		return err
	}
	if to.Driver == "" || !b.hasDriver(to.Driver) {
		err = b.unbind(to.Address)
	} else {
		err = b.Bind(to.Address, to.Driver)
	}
	if err != nil {
		return err
	}
	return b.Write(to.Address, "driver_override", to.Override)
}

// DeviceFiles returns the device files that the function's driver provides.
func (b Bus) DeviceFiles(address string) (files []string) {
	for _, class := range [][2]string{{"drm", "/dev/dri/"}, {"accel", "/dev/accel/"}, {"infiniband_verbs", "/dev/infiniband/"}} {
		for _, name := range b.List(address, class[0]) {
			if !strings.HasPrefix(name, "controlD") { // a compatibility link without a device file
				files = append(files, class[1]+name)
			}
		}
	}
	optional := func(file string, needed bool) {
		if _, err := os.Stat(filepath.Join(b.Root, file)); needed && err == nil {
			files = append(files, file)
		}
	}
	for _, name := range b.List(address, "infiniband_mad") {
		// issm files are left out, because opening one announces a subnet manager.
		optional("/dev/infiniband/"+name, strings.HasPrefix(name, "umad"))
	}
	optional("/dev/kfd", b.Link(address, "driver") == "amdgpu")
	optional("/dev/infiniband/rdma_cm", len(b.List(address, "infiniband_verbs")) > 0)
	return files
}
