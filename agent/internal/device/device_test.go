package device_test

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/berthd/berth/agent/internal/device"
	"github.com/berthd/berth/agent/internal/device/devicetest"
	"github.com/berthd/berth/agent/internal/device/pci"
)

const gpu, audio, npu = "0000:01:00.0", "0000:01:00.1", "0000:02:00.0"

func gpuHost(t *testing.T) (*devicetest.Host, device.Provider) {
	h := devicetest.NewHost(t)
	h.File(h.Add(gpu, "0300", "1002", "amdgpu", "1")+"/drm/renderD128/dev", "")
	h.Add(audio, "0403", "1002", "snd", "1")
	h.Add(npu, "1200", "19e5", "npu", "2")
	h.Symlink("dev/dri/renderD128", "/dev/zero")
	h.Symlink("dev/kfd", "/dev/null")
	return h, pci.Provider{Bus: h.Bus}
}

func bindings(h *devicetest.Host) string {
	return fmt.Sprint(h.Binding(gpu), h.Binding(audio), h.Binding(npu))
}

func TestSelection(t *testing.T) {
	h, p := gpuHost(t)
	h.Add("0000:03:00.0", "0300", "1a03", "ast", "3")
	h.Add("0000:04:00.0", "0108", "144d", "vfio-pci", "4")
	for want, s := range map[string]device.Selection{
		"accelerator gpu":          {},
		"accelerator":              {Exclude: []string{"1002:*"}},
		"nvme":                     {Include: []string{"0000:0[34]:*"}},
		"accelerator gpu nvme pci": {Include: []string{"*"}},
		"":                         {Include: []string{"gpu"}, Exclude: []string{gpu}},
	} {
		var kinds []string
		for _, d := range h.Hardware(device.NewManager(device.Config{Providers: []device.Provider{p}, Selection: s})).GetDevices() {
			kinds = append(kinds, d.GetKind())
		}
		if got := strings.Join(kinds, " "); got != want {
			t.Errorf("%+v offers %q, want %q", s, got, want)
		}
	}
}

// The agent crashes before each sysfs write of binding and releasing in turn.
func TestCrashRestoresBindings(t *testing.T) {
	for _, retrySetup := range []bool{false, true} {
		for crashAt, crashed := 0, true; crashed; crashAt++ {
			h, p := gpuHost(t)
			original, vm, writes := bindings(h), h.Task("a", "qemu", "gpu", gpu), 0
			h.Intercept = func(string, string) error {
				if writes++; writes > crashAt {
					return errors.New("crash")
				}
				return nil
			}
			m := h.Manager(p)
			_, setupErr := m.Setup(t.Context(), vm)
			crashed = setupErr != nil || m.Teardown(t.Context(), &vm.Alloc) != nil

			h.Intercept = nil
			m = h.Manager(p)
			if setupErr != nil && retrySetup {
				r, err := m.Setup(t.Context(), vm)
				if err != nil || devicetest.Paths(r) != "/dev/vfio/vfio /dev/vfio/1" || strings.Count(bindings(h), "vfio-pci vfio-pci") != 2 {
					t.Fatalf("crash at write %d: %v, %s, %s", crashAt, err, devicetest.Paths(r), bindings(h))
				}
			}
			err := m.Teardown(t.Context(), &vm.Alloc)
			if left, _ := os.ReadDir(h.Root + "/claims"); err != nil || bindings(h) != original || len(left) > 0 {
				t.Fatalf("crash at write %d: %v, bindings %s, claims %v", crashAt, err, bindings(h), left)
			}
		}
	}
}

func TestBlockedUnbindWithholdsTheDevice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, p := gpuHost(t)
		original, vm := bindings(h), h.Task("a", "qemu", "gpu", gpu)
		_, release := h.BlockUnbind()
		if _, err := h.Manager(p).Setup(t.Context(), vm); !strings.Contains(fmt.Sprint(err), "has not released it within 1m0s") {
			t.Errorf("Setup: %v", err)
		}
		m := h.Manager(p) // the agent restarts
		if err := m.Teardown(t.Context(), &vm.Alloc); err == nil {
			t.Error("the device was released during the unbinding")
		}
		if got := h.Discover(m); !strings.Contains(got, gpu+" 1 waiting for its driver to release it") || !strings.Contains(got, npu+" 1 healthy") {
			t.Errorf("during the unbinding:\n%s", got)
		}
		release()
		synctest.Wait()
		if err := m.Teardown(t.Context(), &vm.Alloc); err != nil || bindings(h) != original || !strings.Contains(h.Discover(m), gpu+" 1 healthy") {
			t.Errorf("afterwards: %v, bindings %s\n%s", err, bindings(h), h.Discover(m))
		}
	})
}

func TestVFIORefusals(t *testing.T) {
	for want, spoil := range map[string]func(*devicetest.Host){
		"has no IOMMU group":                     func(h *devicetest.Host) { os.Remove(h.Path(gpu, "iommu_group")) },
		"shares IOMMU group 1 with 0000:01:00.2": func(h *devicetest.Host) { h.Add("0000:01:00.2", "0200", "8086", "igb", "1") },
		"vfio-pci is not available":              func(h *devicetest.Host) { os.RemoveAll(h.Root + "/sys/bus/pci/drivers/vfio-pci") },
		"it is the host disk sda":                func(h *devicetest.Host) { h.Symlink("sys/block/sda", "../devices/"+audio+"/sda") },
	} {
		h, p := gpuHost(t)
		spoil(h)
		m, original := h.Manager(p), bindings(h)
		if _, err := m.Setup(t.Context(), h.Task("a", "qemu", "gpu", gpu)); !strings.Contains(fmt.Sprint(err), want) || bindings(h) != original {
			t.Errorf("got %v with bindings %s, want %q", err, bindings(h), want)
		}
	}
}

func TestLostDeviceFailsItsHolderAfterAgentRestart(t *testing.T) {
	h, p := gpuHost(t)
	task := h.Task("a", "exec", "gpu", gpu)
	r, err := h.Manager(p).Setup(t.Context(), task)
	if err != nil || devicetest.Paths(r) != "/dev/dri/renderD128 /dev/kfd" || r.DeviceNodes[0].Minor != 5 || r.Env["BERTH_DEVICE_GPU"] != gpu {
		t.Fatalf("%+v, %v", r, err)
	}
	os.RemoveAll(h.Path(gpu))
	var reasons []string
	task.Fail = func(reason string) { reasons = append(reasons, reason) }
	m := h.Manager(p)
	m.Recover(t.Context(), task)
	h.Await(m, npu+" 1 healthy")
	if got := strings.Join(reasons, "|"); got != "gpu "+gpu+" is unhealthy: lost from the PCI bus" {
		t.Errorf("reasons: %q", got)
	}
}

func TestClaimsAreExclusiveUntilReboot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, p := gpuHost(t)
		h.Manager(p).Setup(t.Context(), h.Task("a", "exec", "gpu", gpu))
		if _, err := h.Manager(p).Setup(t.Context(), h.Task("b", "exec", "gpu", gpu)); !strings.Contains(fmt.Sprint(err), "still held by allocation a") {
			t.Errorf("second holder: %v", err)
		}
		h.File("proc/sys/kernel/random/boot_id", "next")
		h.File("claims/damaged.json", "{")
		m := h.Manager(p)
		if _, err := m.Setup(t.Context(), h.Task("b", "exec", "gpu", gpu)); err != nil {
			t.Errorf("after a reboot: %v", err)
		}
		h.Await(m, "damaged.json is unreadable")
	})
}

func TestHotplugSwapsBindings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, p := gpuHost(t)
		m := h.Manager(p)
		_, setupErr := m.Setup(t.Context(), h.Task("a", "qemu", "gpu", gpu))
		_, err := m.Update(t.Context(), h.Task("a", "qemu", "accelerator", npu))
		synctest.Wait()
		if setupErr != nil || err != nil || h.Binding(gpu).Driver != "amdgpu" || h.Binding(npu).Driver != "vfio-pci" {
			t.Errorf("%v, %v, %s", setupErr, err, bindings(h))
		}
	})
}
