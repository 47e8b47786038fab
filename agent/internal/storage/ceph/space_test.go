package ceph

import "testing"

func TestMonitorSpace(t *testing.T) {
	for _, tc := range []struct {
		sizeGiB, freeMiB, percent uint64
		starts                    bool
	}{
		{0, 0, 5, true}, // unknown: Ceph decides
		{10, 700, 5, true},
		{10, 600, 5, false},
		{100, 3072, 2, true},
		{100, 3071, 2, false},
		{250, 10 << 10, 0, true},
		{250, 2 << 10, 0, false},
	} {
		s := space{size: tc.sizeGiB << 30, free: tc.freeMiB << 20}
		if err := s.checkMonitor(); s.criticalPercent() != tc.percent || (err == nil) != tc.starts {
			t.Errorf("%+v: %d%%, %v", tc, s.criticalPercent(), err)
		}
	}
}

func TestMonitorWarnsBeforeItStops(t *testing.T) {
	for sizeGiB, want := range map[uint64]uint64{0: 30, 10: 30, 100: 20, 250: 8, 4000: 1} {
		if got := (space{size: sizeGiB << 30}).warningPercent(); got != want {
			t.Errorf("%d GiB: warns at %d%%, want %d%%", sizeGiB, got, want)
		}
	}
}
