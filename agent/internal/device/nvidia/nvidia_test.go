package nvidia

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	cdi "tags.cncf.io/container-device-interface/specs-go"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/device"
	"github.com/berthd/berth/agent/internal/device/devicetest"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/testkit/nvmltest"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func address(gpu int) string { return fmt.Sprintf("fade:%02x:00.0", gpu) }

func contains(t *testing.T, got any, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		t.Errorf("got %v, want %q", got, want)
	}
}

// TestNVML drives the real helper and go-nvml against the test library.
func TestNVML(t *testing.T) {
	if _, err := exec.LookPath("gcc"); err != nil || os.Geteuid() != 0 {
		t.Skip("the test NVIDIA driver needs gcc and root")
	}
	h, ctx := devicetest.NewHost(t), t.Context()
	if err := nvmltest.Install(h.Root); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", h.Root+"/bin")
	for i := range 8 {
		h.Add(address(i), "0302", "10de", "nvidia", fmt.Sprint(i))
	}
	p := New(Config{DriverRoot: h.Root, Dir: t.TempDir()})
	defer p.Stop()
	m := h.Manager(p)
	inject := func(name string, value int) string {
		h.File("control/"+name, fmt.Sprint(value))
		p.Poll(ctx)
		return h.Discover(m)
	}

	t.Run("discovery", func(t *testing.T) {
		contains(t, inject("mismatch", 1), "different versions")
		contains(t, inject("mismatch", 0), "gpu fade:07:00.0 1 healthy")
		d := h.Hardware(m).Devices[1]
		if d.MemoryMib != 81920 || d.Attributes["uuid"] != "GPU-1" || len(d.Links) != 1 || d.Links[0].Peer != address(5) || d.Links[0].Lanes != 12 {
			t.Errorf("GPU 1: %v", d)
		}
		if inject("nvswitch", 1); len(h.Hardware(m).Devices[1].Links) != 7 {
			t.Error("an NVSwitch does not link all GPUs")
		}
	})
	t.Run("enforcement", func(t *testing.T) { testShares(t, h, p) })
	t.Run("shares", func(t *testing.T) {
		for _, alloc := range []string{"a", "b"} {
			task := h.Task(alloc, "container", "gpu", address(1))
			task.Resolved.Grant.Devices[0].ShareMilli, task.Driver.Capabilities = 250, []drivers.Capability{drivers.CapRootFS}
			r, err := m.Setup(ctx, task)
			if err != nil || devicetest.Paths(r) != "/dev/nvidia6 /dev/nvidiactl /dev/nvidia-uvm" || r.Env["BERTH_GPU_MEMORY_MIB"] != "20480" {
				t.Errorf("%+v, %v", r, err)
			}
			contains(t, r.Mounts, ".550.54.15 /usr/lib64/libnvidia-ml.so.1 true")
		}
	})
	t.Run("environment", func(t *testing.T) {
		setup := func(driver, namespace string) hook.Result {
			task := h.Task("env", driver, "gpu", address(6), address(5))
			task.Driver.Name, task.Resolved.Namespace = driver, namespace
			task.Assigned = &berthv1.Alloc{ImexChannel: map[string]*uint32{"a": new(uint32(1)), "b": new(uint32(2))}[namespace]}
			defer m.Teardown(ctx, &task.Alloc)
			r, err := m.Setup(ctx, task)
			contains(t, err, "<nil>")
			return r
		}
		contains(t, setup("container", "").DefaultEnv, "CUDA_VISIBLE_DEVICES:0,1]")
		contains(t, setup("plugin", "").DefaultEnv, "CUDA_VISIBLE_DEVICES:GPU-5,GPU-6]")
		for _, channel := range []string{"0", "1", "2", "3"} {
			h.Symlink("dev/nvidia-caps-imex-channels/channel"+channel, "../nvidiactl")
		}
		contains(t, devicetest.Paths(setup("container", "a")), "channel1")
		contains(t, devicetest.Paths(setup("container", "b")), "channel2")
		contains(t, devicetest.Paths(setup("container", "unassigned")), "channel0")
		p.cfg.IMEXChannels = map[string]int{"a": 3}
		contains(t, devicetest.Paths(setup("container", "a")), "channel3")
		if paths := devicetest.Paths(setup("container", "b")); strings.Contains(paths, "channel") {
			t.Errorf("a namespace without a channel got %s", paths)
		}
	})
	t.Run("fabric", func(t *testing.T) {
		p.Stop() // the helper reads the name of the SXM model when it starts
		contains(t, inject("fabric4", 2), "fade:04:00.0 1 waiting for Fabric Manager")
		inject("fabricstatus4", 999)
		contains(t, inject("fabric4", 3), "fade:04:00.0 1 registration with Fabric Manager failed")
		contains(t, inject("fabricstatus4", 0), "fade:04:00.0 1 healthy")
		contains(t, inject("linksdown4", 1), "fade:04:00.0 1 healthy") // the host has no NVSwitch
		h.Add("0000:c1:00.0", "0680", "10de", "nvidia-nvswitch", "20")
		contains(t, h.Discover(m), "fade:04:00.0 1 waiting for Fabric Manager")
		contains(t, inject("linksdown4", 0), "fade:04:00.0 1 healthy")
	})
	t.Run("NVLink domain", func(t *testing.T) { testNVLinkDomain(t, p, inject) })
	t.Run("CDI", func(t *testing.T) {
		p.cdiRoot = h.Root
		defer func() { p.cdiRoot = "" }()
		const spec = `{"cdiVersion": "0.5.0", "kind": "nvidia.com/gpu", "containerEdits": {"mounts": [{"hostPath": %q, "containerPath": "/lib/x"}]},
			"devices": [{"name": %q, "containerEdits": {"env": ["A=b"]}}]}`
		for _, tc := range []struct{ library, name, want string }{
			{"/gone/libcuda.so.1", "0", "refers to /gone/libcuda.so.1"}, {h.Root, "not a name", "nvidia.json"}, {h.Root, "0", ""},
		} {
			h.File("etc/cdi/nvidia.json", fmt.Sprintf(spec, tc.library, tc.name))
			p.cdiReadAt = time.Time{}
			p.Poll(ctx)
			edits, warning := &cdi.ContainerEdits{}, ""
			p.addDriver(edits, &device.Request{RootFS: true, Warn: func(message string) { warning = message }})
			contains(t, warning, tc.want)
			contains(t, h.Discover(m), warning)
			if used := edits.Mounts[0].ContainerPath == "/lib/x"; used != (warning == "") || used != (tc.want == "") {
				t.Errorf("%+v: used is %t, with the warning %q", tc, used, warning)
			}
		}
	})
	t.Run("MIG", func(t *testing.T) {
		partition := func(gpu int, profiles ...string) error {
			_, err := m.Partition(ctx, address(gpu), profiles)
			return err
		}
		const layout = "mig MIG-0-1-3 1 healthy\nmig MIG-0-2-1 1 healthy"
		contains(t, partition(1, "7g.80gb"), "in use by allocation a")
		inject("process2", 4242)
		contains(t, partition(2, "7g.80gb"), "process 4242")
		contains(t, partition(0, "9g.1gb"), "supports 1g.10gb, 2g.20gb, 3g.40gb, 4g.40gb, 7g.80gb")
		contains(t, h.Discover(m), "gpu fade:00:00.0 1 healthy")
		contains(t, partition(0, "1g.10gb", "3g.40gb"), "<nil>")
		contains(t, partition(0, "4g.40gb", "4g.40gb"), "Insufficient Resources")
		contains(t, h.Discover(m), layout)

		p.Stop() // a reboot loses the instances
		os.Remove(h.Root + "/control/state")
		p.Poll(ctx)
		p.restoreLayouts(ctx, m)
		contains(t, h.Discover(m), layout)

		task := h.Task("mig", "exec", "mig", "MIG-0-2-1")
		r, _ := m.Setup(ctx, task)
		contains(t, devicetest.Paths(r), "/dev/nvidia7 /dev/nvidia-caps/nvidia-cap20 /dev/nvidia-caps/nvidia-cap21")
		contains(t, partition(0), "in use by allocation mig")
		m.Teardown(ctx, &task.Alloc)
		contains(t, partition(0), "<nil>")
		contains(t, h.Discover(m), "gpu fade:00:00.0 1 healthy")
	})
	t.Run("VFIO", func(t *testing.T) {
		vm := h.Task("vm", "qemu", "gpu", address(7))
		f, _ := os.Open(h.Root + "/dev/nvidia0")
		_, err := m.Setup(ctx, vm)
		contains(t, err, fmt.Sprintf("process %d has it open", os.Getpid()))
		f.Close()
		blocked, release := h.BlockUnbind()
		go func() {
			<-blocked
			contains(t, p.Poll(ctx), "<nil>") // polls continue while the driver waits
			release()
		}()
		if _, err := m.Setup(ctx, vm); err != nil || h.Binding(address(7)).Driver != "vfio-pci" {
			t.Errorf("%v, %v", err, h.Binding(address(7)))
		}
	})
	// None of these may fail the allocations that share GPU 1.
	t.Run("health", func(t *testing.T) {
		p.Poll(ctx)
		contains(t, inject("xid1", 31), "fade:01:00.0 1 healthy")
		contains(t, inject("xid2", 48), "fade:02:00.0 1 Xid 48")
		contains(t, inject("lost3", 1), "fade:03:00.0 1 lost from the PCI bus")
		contains(t, inject("ecc1", 1), "fade:01:00.0 1 uncorrectable ECC")
		contains(t, inject("crash", 1), "fade:04:00.0 1 NVML: berth-device-nvidia failed")
		contains(t, inject("crash", 0), "fade:02:00.0 1 Xid 48")
		p.helper.timeout = 100 * time.Millisecond
		contains(t, inject("hang", 1), "fade:04:00.0 1 NVML: no response within 100ms")
		p.helper.timeout = callTimeout
		contains(t, inject("hang", 0), "fade:04:00.0 1 healthy")
	})
	t.Run("no usable library", func(t *testing.T) {
		p.Stop()
		h.File("usr/lib64/libnvidia-ml.so.1", "")
		p.Poll(ctx)
		if devices, warnings := p.Discover(nil); len(devices)+len(warnings) > 0 {
			t.Errorf("%v, %v", devices, warnings)
		}
	})
}
