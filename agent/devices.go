package agent

import (
	"context"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/agent/internal/core/inventory"
	"github.com/berthd/berth/agent/internal/device"
	"github.com/berthd/berth/agent/internal/device/fake"
	"github.com/berthd/berth/agent/internal/device/kubelet"
	"github.com/berthd/berth/agent/internal/device/nvidia"
	"github.com/berthd/berth/agent/internal/device/pci"
	"github.com/berthd/berth/agent/internal/device/pcibus"
	"github.com/berthd/berth/agent/internal/device/sriov"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// settleDelay batches hardware changes, such as the creation of many VFs.
const settleDelay = 200 * time.Millisecond

// Devices configures which devices the node offers. See docs/operate/capacity.md.
type Devices struct {
	// Include and Exclude are glob patterns. An empty Include selects GPUs, accelerators, VFs
	// and the devices of plugins.
	Include, Exclude []string
	SRIOV            []SRIOV
	// KubeletPluginDir is where kubelet device plugins register. Empty disables them.
	KubeletPluginDir string
	// NVIDIADriverRoot is where the NVIDIA driver is installed. Empty means "/".
	NVIDIADriverRoot string
	// FatalXids lists additional NVIDIA Xid errors that mark a GPU as unhealthy.
	FatalXids []int
	// IMEXChannels maps namespaces to the NVIDIA IMEX channel of their GPU tasks. If it is empty,
	// the servers assign the channels.
	IMEXChannels map[string]int
	// FakeProfile replaces the node's hardware with a simulated profile.
	FakeProfile string
}

// SRIOV configures the VFs of one physical function.
type SRIOV struct {
	// Name is the PF's interface name or PCI address.
	Name string
	// VFs is the number of VFs to enable. Zero leaves it unchanged.
	VFs int
	// Network is the name by which jobs request these VFs.
	Network string
	// VLAN, RateMbit and MTU default to untagged, unlimited and the driver's MTU respectively.
	VLAN, RateMbit, MTU      int
	Trust, DisableSpoofCheck bool
	// FirstAddress is the address of VF 0. VF n gets that address plus n.
	FirstAddress netip.Prefix
}

// nodeDevices is the device manager with the providers that a configuration selects.
type nodeDevices struct {
	*device.Manager
	nvidia *nvidia.Provider // nil unless the root is "/"
	fake   *fake.Provider   // nil on real hardware
}

// newDevices returns the device manager for cfg, which has no providers if cfg is nil. If dataDir
// is empty, the manager can only discover devices.
func newDevices(cfg *Devices, root, dataDir string) (n nodeDevices, err error) {
	c := device.Config{Bus: pcibus.Bus{Root: root}}
	if dataDir != "" {
		c.Dir = filepath.Join(dataDir, "devices", "claims")
	}
	if cfg == nil {
		return nodeDevices{Manager: device.NewManager(c)}, nil
	}
	c.Selection = device.Selection{Include: cfg.Include, Exclude: cfg.Exclude}
	if cfg.FakeProfile != "" {
		if n.fake, err = fake.New(cfg.FakeProfile); err != nil {
			return n, problem.New(problem.Invalid, "-fake-hardware", "%w", err)
		}
		c.Providers = []device.Provider{n.fake}
		n.Manager = device.NewManager(c)
		return n, nil
	}
	if cfg.KubeletPluginDir != "" {
		c.Providers = append(c.Providers, kubelet.New(cfg.KubeletPluginDir, root))
	}
	if root == "/" {
		n.nvidia = nvidia.New(nvidia.Config{
			DriverRoot: cfg.NVIDIADriverRoot, FatalXids: cfg.FatalXids, IMEXChannels: cfg.IMEXChannels, Dir: filepath.Join(dataDir, "devices", "mig"),
		})
		c.Providers = append(c.Providers, n.nvidia)
	}
	var pfs []sriov.PF
	for _, pf := range cfg.SRIOV {
		pfs = append(pfs, sriov.PF(pf))
	}
	c.Providers = append(c.Providers, sriov.New(c.Bus, pfs), pci.Provider{Bus: c.Bus, Selection: c.Selection})
	n.Manager = device.NewManager(c)
	return n, nil
}

// addTo adds the devices to a reading, and drops the PCI tree, which servers do not need.
func (n nodeDevices) addTo(r *inventory.Reading) {
	if n.fake != nil {
		r.Simulate(n.fake.Hardware())
	}
	n.Discover(r.Hardware)
	r.Hardware.Pci = nil
}

// ReadHardware returns the hardware below root, with the devices that an agent would offer except
// those of plugins. It does not change the host.
func ReadHardware(ctx context.Context, root string, cfg Devices) (*berthv1.Hardware, error) {
	_, sysErr := os.ReadDir(filepath.Join(root, "sys"))
	if _, procErr := os.Stat(filepath.Join(root, "proc/cpuinfo")); sysErr != nil && procErr != nil {
		return nil, problem.New(problem.Invalid, "-root", "cannot read sysfs: %w", sysErr).WithRemedy("pass the directory that contains sys and proc")
	}
	devices, err := newDevices(&cfg, root, "")
	if err != nil {
		return nil, err
	}
	if devices.nvidia != nil {
		defer devices.nvidia.Stop()
		_ = devices.nvidia.Poll(ctx) // Discover reports the error
	}
	hw := inventory.New(root, "").Read(ctx).Hardware
	devices.Discover(hw)
	return hw, nil
}

// runDevices runs the device providers until ctx is cancelled.
func (a *Agent) runDevices(ctx context.Context) {
	if a.cfg.Devices == nil {
		return
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { a.devices.Run(ctx) })
	if a.devices.fake != nil { // the kernel has no events for simulated hardware
		return
	}
	if err := a.devices.WatchKernel(ctx); err != nil {
		a.log.Warn("cannot receive kernel events; polling for hardware changes", "error", err, "interval", a.cfg.Watch)
	}
}

// followHardware publishes hardware changes for the duration d, without waiting for driver probes.
// It reports whether ctx is still active.
func (a *Agent) followHardware(ctx context.Context, d time.Duration) bool {
	for done := time.After(d); ; {
		select {
		case <-ctx.Done():
			return false
		case <-done:
			return true
		case <-a.devices.Changes():
		}
		time.Sleep(settleDelay)
		reading := a.inventory.Read(ctx)
		a.devices.addTo(reading)
		a.nodeMu.Lock()
		n := proto.CloneOf(a.node.Load())
		a.hardware = reading.Hardware
		n.Hardware = a.offeredHardware(n.GetHostPorts())
		maps.Copy(n.Attributes, reading.Attributes)
		a.addAgentState(n)
		a.publish(n)
		a.nodeMu.Unlock()
	}
}

// logDeviceProblems logs the warnings and unhealthy devices that are new in hw.
func (a *Agent) logDeviceProblems(old, hw *berthv1.Hardware) {
	problems := func(hw *berthv1.Hardware) map[string]bool {
		all := map[string]bool{}
		for _, warning := range hw.GetWarnings() {
			all[warning] = true
		}
		for _, d := range hw.GetDevices() {
			all[d.GetId()+": "+d.GetHealthReason()] = !d.GetHealthy()
		}
		return all
	}
	previous := problems(old)
	for message, present := range problems(hw) {
		if present && !previous[message] {
			a.log.Warn("device problem", "reason", message)
		}
	}
}
