package fake

import (
	"fmt"
	"strings"
	"testing"

	"github.com/berthd/berth/agent/internal/device/devicetest"
)

func TestGPUsAreIdle(t *testing.T) {
	for profile, want := range map[string]int{"h100": 8, "a100-mig": 0} {
		p, _ := New(profile)
		idle := 0
		for _, s := range devicetest.NewHost(t).Manager(p).Stats() {
			if s.UtilizationPercent != nil && s.GetUtilizationPercent() == 0 {
				idle++
			}
		}
		if idle != want {
			t.Errorf("%s has %d idle GPUs, want %d", profile, idle, want)
		}
	}
}

func TestPartition(t *testing.T) {
	p, err := New("a100-mig")
	if err != nil {
		t.Fatal(err)
	}
	h := devicetest.NewHost(t)
	m := h.Manager(p)
	if r, err := m.Setup(t.Context(), h.Task("a", "exec", "mig", "gpu0-mig1")); err != nil || r.Env["BERTH_GPU_MEMORY_MIB"] != "20480" {
		t.Fatalf("%v, %v", r.Env, err)
	}
	for command, want := range map[string]string{
		"gpu0":                         "in use by allocation a",
		"gpu9":                         "no simulated GPU",
		"gpu1":                         "[gpu1]",
		"gpu1 4g.40gb 3g.40gb":         "[gpu1-mig0 gpu1-mig1]",
		"gpu1 9g":                      "unknown MIG profile",
		"gpu1 4g.40gb 4g.40gb":         "8 compute slices",
		"gpu1 3g.40gb 3g.40gb 1g.10gb": "90 GiB",
	} {
		args := strings.Fields(command)
		devices, err := m.Partition(t.Context(), args[0], args[1:])
		var ids []string
		for _, d := range devices {
			ids = append(ids, d.GetId())
		}
		if got := fmt.Sprint(ids, err); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", command, got, want)
		}
	}
}
