package berthv1

import "testing"

func TestRetainedDiskInstance(t *testing.T) {
	for want, disk := range map[string]*RetainedDisk{"db.main[1]": {Job: "db", Group: "main", Index: 1}, "volume/data": {Volume: "data"}, "unknown": {}} {
		if got := disk.Instance(); got != want {
			t.Errorf("Instance() = %q, want %q", got, want)
		}
	}
}
