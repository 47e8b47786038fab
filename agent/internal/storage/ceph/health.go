package ceph

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// clusterState is the output of ceph status.
type clusterState struct {
	Health struct {
		Checks map[string]struct {
			Muted   bool
			Summary struct{ Message string }
		}
	}
	Quorum []int
	PGMap  struct {
		States []struct {
			Name string `json:"state_name"`
		} `json:"pgs_by_state"`
		Total     uint64  `json:"bytes_total"`
		Used      uint64  `json:"bytes_used"`
		Stored    uint64  `json:"data_bytes"`
		Degraded  uint64  `json:"degraded_objects"`
		Misplaced uint64  `json:"misplaced_objects"`
		Rate      float64 `json:"recovering_objects_per_sec"`
	}
}

// explanations replaces the messages of common health checks. They have no counters, so that a
// recovery does not keep changing the status.
var explanations = map[string]string{
	"MON_DOWN":         "a monitor is down",
	"MGR_DOWN":         "no manager is running, so the usage and the state of the data are unknown",
	"OSD_DOWN":         "a disk is down",
	"OSD_HOST_DOWN":    "all disks of a host are down",
	"OSD_RACK_DOWN":    "all disks of a rack are down",
	"OSD_FLAGS":        "Ceph does not move the data of a disk or host that has a flag, as in a maintenance",
	"PG_DEGRADED":      "some data has fewer copies than it should; Ceph restores them where it has disks",
	"PG_AVAILABILITY":  "some data cannot be read or written, because too few of its disks are up",
	"OBJECT_UNFOUND":   "the newest copy of some data is on a disk that is down",
	"PG_DAMAGED":       "the copies of some data differ, or cannot be read",
	"OSD_NEARFULL":     "a disk is nearly full; add disks or delete data",
	"OSD_BACKFILLFULL": "a disk is too full to receive more copies; add disks or delete data",
	"OSD_FULL":         "a disk is full, so writes are blocked; add disks",
	"POOL_FULL":        "the pool is full, so writes are blocked; add disks",
	"SLOW_OPS":         "some requests take more than 30 s; check the disks and the network",
	"MON_CLOCK_SKEW":   "the monitors' clocks differ; synchronize them with NTP",
	"MON_DISK_LOW":     "the filesystem of a monitor's data_dir is running out of space",
	"MON_DISK_CRIT":    "the filesystem of a monitor's data_dir is almost full, and the monitor will stop",
}

// blocking lists the checks that mean that I/O waits.
var blocking = []string{"PG_AVAILABILITY", "OBJECT_UNFOUND", "OSD_FULL", "POOL_FULL"}

// problems returns the health checks, each with Ceph's code.
func (s *clusterState) problems() (all []string) {
	for _, code := range slices.Sorted(maps.Keys(s.Health.Checks)) {
		if check := s.Health.Checks[code]; !check.Muted {
			all = append(all, fmt.Sprintf("%s (%s)", cmp.Or(explanations[code], check.Summary.Message), code))
		}
	}
	return all
}

// recovery returns the backlog of copies, or nil if there is none.
func (s *clusterState) recovery() *berthv1.CephRecovery {
	if s.PGMap.Degraded+s.PGMap.Misplaced == 0 {
		return nil
	}
	r := &berthv1.CephRecovery{Missing: s.PGMap.Degraded, Misplaced: s.PGMap.Misplaced, Rate: s.PGMap.Rate}
	for _, state := range s.PGMap.States {
		has := func(name string) bool { return hasState(state.Name, name) }
		r.Active = r.GetActive() || slices.ContainsFunc([]string{"recovering", "recovery_wait", "backfilling", "backfill_wait"}, has)
	}
	return r
}

// serving reports whether all data can be read and written.
func (s *clusterState) serving() bool {
	for _, state := range s.PGMap.States {
		if !hasState(state.Name, "active") || hasState(state.Name, "stale") {
			return false
		}
	}
	return len(s.PGMap.States) > 0 && !slices.ContainsFunc(blocking, func(code string) bool { _, found := s.Health.Checks[code]; return found })
}
