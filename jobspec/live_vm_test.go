package jobspec

import (
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestAddingAGPURestartsAVM(t *testing.T) {
	vm := func(asks ...*berthv1.DeviceAsk) decodedTask {
		return decodedTask{task: &berthv1.Task{Driver: "qemu", Resources: &berthv1.Resources{Devices: asks}}, config: &berthv1.QemuConfig{}}
	}
	gpus := func(n uint32, model string) *berthv1.DeviceAsk {
		return &berthv1.DeviceAsk{Kind: "gpu", Count: n, Model: model}
	}
	for name, c := range map[string]struct {
		before, after decodedTask
		restarts      bool
	}{
		"the first":     {vm(), vm(gpus(1, "")), true},
		"one more":      {vm(gpus(1, "")), vm(gpus(2, "")), true},
		"a second ask":  {vm(gpus(1, "")), vm(gpus(1, ""), gpus(1, "")), true},
		"another model": {vm(gpus(1, "A100")), vm(gpus(1, "H100")), true},
		"one fewer":     {vm(gpus(2, "")), vm(gpus(1, "")), false},
		"a VF":          {vm(gpus(1, "")), vm(gpus(1, ""), &berthv1.DeviceAsk{Kind: "vf"}), false},
	} {
		if got := vmObstacle(c.before, c.after, false); strings.Contains(got, "GPU") != c.restarts || !c.restarts && got != "" {
			t.Errorf("%s: %q", name, got)
		}
	}
}
