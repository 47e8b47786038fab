// Package devicetest simulates the kernel's PCI driver binding in a temporary sysfs tree, for the
// tests of device providers.
package devicetest

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/core/inventory"
	"github.com/berthd/berth/agent/internal/device"
	"github.com/berthd/berth/agent/internal/device/pcibus"
	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Host is a simulated host with two NUMA cells.
type Host struct {
	pcibus.Bus
	// Intercept, if set, runs before each sysfs write and can fail it.
	Intercept func(file, value string) error

	t        *testing.T
	defaults map[string]string // driver by address
	// block is the wait of the next unbinding, which runs on a goroutine of its own.
	block atomic.Pointer[func()]
}

// NewHost returns a host without PCI functions.
func NewHost(t *testing.T) *Host {
	h := &Host{t: t, defaults: map[string]string{}}
	h.Bus = pcibus.Bus{Root: t.TempDir(), Store: h.store}
	h.File("sys/devices/system/cpu/online", "0-1")
	h.File("sys/devices/system/node/node0/cpulist", "0")
	h.File("sys/devices/system/node/node1/cpulist", "1")
	h.File("sys/devices/system/node/node0/meminfo", "Node 0 MemTotal: 1048576 kB")
	h.File("sys/devices/system/node/node1/meminfo", "Node 1 MemTotal: 1048576 kB")
	h.File("sys/bus/pci/drivers/vfio-pci/bind", "")
	h.Symlink("dev/vfio/vfio", os.DevNull)
	return h
}

func (h *Host) create(name string, create func(path string) error) {
	path := filepath.Join(h.Root, name)
	_ = os.Remove(path)
	err := os.MkdirAll(filepath.Dir(path), 0o755)
	if err == nil {
		err = create(path)
	}
	if err != nil {
		h.t.Fatal(err)
	}
}

// File writes a file below the root.
func (h *Host) File(name, text string) {
	h.create(name, func(path string) error { return os.WriteFile(path, []byte(text), 0o644) })
}

// Symlink creates a symlink below the root.
func (h *Host) Symlink(name, target string) {
	h.create(name, func(path string) error { return os.Symlink(target, path) })
}

// Add adds a function in cell 1 and returns its directory. An empty group means no IOMMU.
func (h *Host) Add(address, class, vendor, driver, group string) string {
	dir := "sys/bus/pci/devices/" + address
	for name, text := range map[string]string{"class": "0x" + class + "00", "vendor": "0x" + vendor, "device": "0x0001", "numa_node": "1", "driver_override": "(null)"} {
		h.File(dir+"/"+name, text)
	}
	h.defaults[address] = driver
	h.File("sys/bus/pci/drivers/"+driver+"/bind", "")
	h.Symlink(dir+"/driver", "../../drivers/"+driver)
	if group != "" {
		h.File("sys/kernel/iommu_groups/"+group+"/devices/"+address, "")
		h.Symlink(dir+"/iommu_group", "../../../../kernel/iommu_groups/"+group)
		h.Symlink("dev/vfio/"+group, os.DevNull)
	}
	return dir
}

func (h *Host) store(path, value string) error {
	if h.Intercept != nil {
		if err := h.Intercept(filepath.Base(path), value); err != nil {
			return err
		}
	}
	switch filepath.Base(path) {
	case "unbind":
		err := os.Remove(h.Path(value, "driver"))
		if wait := h.block.Swap(nil); wait != nil {
			(*wait)()
		}
		return err
	case "drivers_probe":
		return os.Symlink("../../drivers/"+cmp.Or(h.Binding(value).Override, h.defaults[value]), h.Path(value, "driver"))
	}
	return os.WriteFile(path, []byte(value), 0o644)
}

// BlockUnbind makes the next unbinding wait in the driver. As in the kernel, the function has no driver link
// meanwhile. blocked is closed when the wait begins, and release ends it.
func (h *Host) BlockUnbind() (blocked <-chan struct{}, release func()) {
	begun, released := make(chan struct{}), make(chan struct{})
	h.block.Store(new(func() {
		close(begun)
		<-released
	}))
	return begun, func() { close(released) }
}

// Manager returns a new manager that has completed its first discovery, as after an agent start.
func (h *Host) Manager(providers ...device.Provider) *device.Manager {
	m := device.NewManager(device.Config{Providers: providers, Bus: h.Bus, Dir: filepath.Join(h.Root, "claims")})
	h.Discover(m)
	return m
}

// Hardware returns the host's hardware with the manager's devices.
func (h *Host) Hardware(m *device.Manager) *berthv1.Hardware {
	hw := inventory.New(h.Root, "").Read(h.t.Context()).Hardware
	m.Discover(hw)
	return hw
}

// Discover returns one line per warning, and one per device: kind, ID, cell and health.
func (h *Host) Discover(m *device.Manager) string {
	hw := h.Hardware(m)
	lines := hw.GetWarnings()
	for _, d := range hw.GetDevices() {
		lines = append(lines, fmt.Sprint(d.GetKind(), " ", d.GetId(), " ", d.GetCell(), " ", cmp.Or(d.GetHealthReason(), "healthy")))
	}
	return strings.Join(lines, "\n")
}

// Await repeats discovery whenever the manager signals a change, until the result contains want.
func (h *Host) Await(m *device.Manager, want string) {
	h.t.Helper()
	for got := h.Discover(m); !strings.Contains(got, want); got = h.Discover(m) {
		select {
		case <-m.Changes():
		case <-time.After(2 * time.Minute):
			h.t.Fatalf("waiting for %q, discovered:\n%s", want, got)
		}
	}
}

// Run runs the manager until stop is called or the test ends.
func (h *Host) Run(m *device.Manager) (stop func()) {
	ctx, cancel := context.WithCancel(h.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { m.Run(ctx) })
	stop = func() { cancel(); wg.Wait() }
	h.t.Cleanup(stop)
	return stop
}

// Task returns a task that was granted whole devices. The test fails if the allocation fails.
func (h *Host) Task(alloc, driver, kind string, ids ...string) *hook.Task {
	grant := &berthv1.TaskGrant{}
	for _, id := range ids {
		grant.Devices = append(grant.Devices, &berthv1.DeviceGrant{Kind: kind, Id: id, ShareMilli: 1000})
	}
	return &hook.Task{
		Alloc: hook.Alloc{ID: alloc, Fail: func(reason string) { h.t.Errorf("allocation %s failed: %s", alloc, reason) }},
		Spec:  &berthv1.Task{Driver: driver}, Resolved: &drivers.Task{Name: "task", Grant: grant},
		Progress: func(string, string) {}, Go: func(f func(context.Context)) { go f(h.t.Context()) },
	}
}

// Paths returns the device files of a result as the task sees them.
func Paths(r hook.Result) string {
	var paths []string
	for _, node := range r.DeviceNodes {
		paths = append(paths, node.Path)
	}
	return strings.Join(paths, " ")
}
