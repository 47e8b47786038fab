package fleetkind

import (
	"math"
	"testing"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestNodePoolNames(t *testing.T) {
	for name, valid := range map[string]bool{"default": true, "gpu_A100.eu": true, "all": false, "": false, "..": false, "a/b": false} {
		if err := NodePool.CheckName(name); (err == nil) != valid {
			t.Errorf("CheckName(%q) = %v, want valid %v", name, err, valid)
		}
	}
}

func TestMemoryRatio(t *testing.T) {
	for _, c := range []struct {
		ratio        float64
		merge, valid bool
	}{{0, false, true}, {1.5, true, true}, {4, false, true}, {0.5, false, false}, {4.1, false, false}, {math.NaN(), false, false}, {1, true, false}} {
		p := &berthv1.NodePoolPolicy{VmMemoryRatio: c.ratio, MergeVmMemory: c.merge}
		if err := validateNodePool(p); (err == nil) != c.valid {
			t.Errorf("%v: %v", p, err)
		} else if err == nil {
			get := func(*berthv1.ResourceRef) *berthv1.Resource { return &berthv1.Resource{Spec: resource.Encode(p)} }
			if got := MemoryRatio(get, ""); got != max(c.ratio, 1) {
				t.Errorf("%v has the ratio %v", p, got)
			}
		}
	}
}
