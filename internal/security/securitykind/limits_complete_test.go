package securitykind

import (
	"slices"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestCompleteLimits(t *testing.T) {
	base := &berthv1.Limits{EnforceDisk: new(true), Drivers: []string{"exec"}, MaxCount: map[string]string{"job": "10000", "volume": "16", "*": "1000"}}
	l := CompleteLimits(&berthv1.Limits{Drivers: []string{"qemu"}, MaxCount: map[string]string{"*": "5000", "image": "7"}}, base)
	if !l.GetEnforceDisk() || !slices.Equal(l.GetDrivers(), []string{"qemu"}) || len(base.GetMaxCount()) != 3 {
		t.Errorf("got %v from %v", l, base)
	}
	for kind, want := range map[string]uint32{"job": 5000, "volume": 16, "image": 7, "vm": 5000} {
		if got := *MaxCount(l, kind); got != want {
			t.Errorf("the limit for %s is %d, want %d", kind, got, want)
		}
	}
}
