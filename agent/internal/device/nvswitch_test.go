package device_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/berthd/berth/agent/internal/device"
	"github.com/berthd/berth/agent/internal/device/devicetest"
	"github.com/berthd/berth/agent/internal/device/pci"
)

var fabricGPUs = []string{"0000:11:00.0", "0000:12:00.0", "0000:13:00.0"}

const switch1, switch2 = "0000:05:00.0", "0000:06:00.0"

func hgxHost(t *testing.T) (*devicetest.Host, device.Provider) {
	h := devicetest.NewHost(t)
	for i, address := range fabricGPUs {
		h.Add(address, "0302", "10de", "vfio-pci", fmt.Sprint(i))
	}
	h.Add(switch1, "0680", "10de", "nvidia-nvswitch", "9")
	h.Add(switch2, "0680", "10de", "nvidia-nvswitch", "9")
	return h, pci.Provider{Bus: h.Bus}
}

func TestVMWithAllGPUsGetsTheSwitches(t *testing.T) {
	const untouched = "nvidia-nvswitch nvidia-nvswitch"
	for count, want := range map[int]string{1: untouched + " <nil>", 2: untouched + " resources.devices: the GPUs share NVSwitches", 3: "vfio-pci vfio-pci <nil>"} {
		h, p := hgxHost(t)
		drivers := func() string { return h.Binding(switch1).Driver + " " + h.Binding(switch2).Driver }
		vm := h.Task("a", "qemu", "gpu", fabricGPUs[:count]...)
		_, err := h.Manager(p).Setup(t.Context(), vm)
		if got := fmt.Sprint(drivers(), " ", err); !strings.HasPrefix(got, want) {
			t.Errorf("%d GPUs: got %s, want %s", count, got, want)
		}
		if err := h.Manager(p).Teardown(t.Context(), &vm.Alloc); err != nil || drivers() != untouched {
			t.Errorf("%d GPUs, after an agent restart and the release: %s, %v", count, drivers(), err)
		}
	}
}

func TestOperatorCanManageTheSwitches(t *testing.T) {
	h, p := hgxHost(t)
	for _, c := range []struct {
		selection device.Selection
		want      string
	}{
		{device.Selection{}, "3 " + switch1 + "," + switch2},
		{device.Selection{Include: []string{"gpu"}}, "3 " + switch1 + "," + switch2},
		{device.Selection{Include: []string{"gpu", switch1, switch2}}, " "},
		{device.Selection{Exclude: []string{switch1, switch2}}, " "},
	} {
		m := device.NewManager(device.Config{Providers: []device.Provider{p}, Selection: c.selection})
		attributes := h.Hardware(m).GetDevices()[0].GetAttributes()
		if got := attributes["nvswitch.gpus"] + " " + attributes["nvswitch.addresses"]; got != c.want {
			t.Errorf("%+v: got %q, want %q", c.selection, got, c.want)
		}
	}
}
