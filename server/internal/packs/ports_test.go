package packs

import (
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestFreePort(t *testing.T) {
	used := map[uint32]bool{5432: true, 8000: true}
	for allowed, want := range map[string]uint32{"1024-65535": 5433, "8000-8999": 8001, "80-2000": 1024, "8000": 0, "none": 0} {
		if got := freePort(5432, used, &berthv1.Limits{StaticPorts: []string{allowed}}); got != want {
			t.Errorf("with %s allowed: got %d, want %d", allowed, got, want)
		}
	}
}
