package berthv1

import (
	"testing"

	"google.golang.org/protobuf/proto"
)

func TestEffectiveQuota(t *testing.T) {
	own := &Quota{CpuMilli: 9, DevicesMilli: map[string]uint64{"gpu": 8, "vf": 0}}
	share := &Quota{CpuMilli: 1, MemoryMib: 2, DevicesMilli: map[string]uint64{"gpu": 3, "vf": 4}, SharePercent: 50}
	for name, c := range map[string]struct{ own, share, want *Quota }{
		"neither":              {},
		"only a quota":         {own, nil, own},
		"only a default quota": {nil, share, share},
		"both":                 {own, share, &Quota{CpuMilli: 9, MemoryMib: 2, DevicesMilli: map[string]uint64{"gpu": 8, "vf": 4}}},
		"an old log's default": {own, &Quota{MemoryMib: 2}, own},
	} {
		if got := (&Namespace{Quota: c.own, DefaultQuota: c.share}).EffectiveQuota(); !proto.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
