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

func TestNewPortAvoidsTheInstallationsOwn(t *testing.T) {
	job := &berthv1.Job{Groups: []*berthv1.Group{{Network: &berthv1.Network{Ports: []*berthv1.Port{{To: 6479}, {Static: 2479}}}}}}
	used := ownPorts(job, nil, map[string]uint32{"openwire": 61617})
	for prefer, want := range map[uint32]uint32{61617: 61618, 6479: 6480, 2479: 2480, 5432: 5432} {
		if got := freePort(prefer, used, nil); got != want {
			t.Errorf("prefer %d: got %d, want %d", prefer, got, want)
		}
	}
}
