package ceph

import (
	"fmt"

	"golang.org/x/sys/unix"
)

const (
	// monitorReserve is the free space that a monitor needs to compact its store.
	monitorReserve = 2 << 30
	// monitorWarning leaves time to free space. A store grows to several GiB during a recovery.
	monitorWarning = 20 << 30
	// These are Ceph's defaults for mon_data_avail_crit and mon_data_avail_warn.
	defaultCriticalPercent, defaultWarningPercent = 5, 30
)

// space describes the filesystem of the monitor's store, in bytes. It is zero if unknown.
type space struct{ size, free uint64 }

func (h *Host) space() space {
	var st unix.Statfs_t
	if unix.Statfs(h.dir, &st) != nil {
		return space{}
	}
	return space{size: st.Blocks * uint64(st.Bsize), free: st.Bavail * uint64(st.Bsize)}
}

// criticalPercent returns the value of mon_data_avail_crit. A monitor stops when the free share, rounded
// down, is at most this. With Ceph's default, it would stop with 120 GB free on a filesystem of 2 TB.
func (s space) criticalPercent() uint64 {
	return min(100*monitorReserve/max(s.size, 1), defaultCriticalPercent)
}

// warningPercent returns the value of mon_data_avail_warn. With Ceph's default, the cluster would be degraded with 600 GB
// free on a filesystem of 2 TB.
func (s space) warningPercent() uint64 {
	return min(max(100*monitorWarning/max(s.size, 1), s.criticalPercent()+1), defaultWarningPercent)
}

// checkMonitor returns an error if a monitor would refuse to start.
func (s space) checkMonitor() error {
	if need := s.size * (s.criticalPercent() + 1) / 100; s.free < need {
		return fmt.Errorf("the monitor needs %d MiB free in the filesystem of data_dir, which has %d MiB", need>>20+1, s.free>>20)
	}
	return nil
}
