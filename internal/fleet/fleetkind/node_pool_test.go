package fleetkind

import (
	"testing"
)

func TestNodePoolNames(t *testing.T) {
	for name, valid := range map[string]bool{"default": true, "gpu_A100.eu": true, "all": false, "": false, "..": false, "a/b": false} {
		if err := NodePool.CheckName(name); (err == nil) != valid {
			t.Errorf("CheckName(%q) = %v, want valid %v", name, err, valid)
		}
	}
}
