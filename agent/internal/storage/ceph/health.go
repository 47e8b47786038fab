package ceph

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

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
	Quorum []string `json:"quorum_names"`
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
	"OSD_FULL":         "a disk is full, so writes are blocked; add disks or delete data",
	"POOL_FULL":        "the pool is full, so writes are blocked; add disks",
	"SLOW_OPS":         "some requests take more than 30 s; check the disks and the network",
	"MON_CLOCK_SKEW":   "the monitors' clocks differ; synchronize them with NTP",
	"MON_DISK_LOW":     "the filesystem of a monitor's data_dir is running out of space",
	"MON_DISK_CRIT":    "the filesystem of a monitor's data_dir is almost full, and the monitor will stop",

	"MDS_ALL_DOWN":             "no metadata server is running, so shared volumes wait",
	"FS_DEGRADED":              "the metadata server is being replaced, so shared volumes wait",
	"FS_WITH_FAILED_MDS":       "the metadata server has failed, and no other can take over",
	"MDS_INSUFFICIENT_STANDBY": "no second metadata server is ready to take over",
	"MDS_DAMAGE":               "the metadata of shared volumes is damaged",
	"MDS_SLOW_REQUEST":         "some requests to shared volumes take more than 30 s",
	"MDS_SLOW_METADATA_IO":     "the metadata server is waiting for the disks",
	"MDS_CLIENT_LATE_RELEASE":  "a node does not release files of a shared volume, so other nodes wait",

	"AUTH_INSECURE_SERVICE_KEY_TYPE":          "daemons have keys of the old type aes (CVE-2025-30156); Berth replaces them once every host's Ceph supports aes256k",
	"AUTH_INSECURE_SERVICE_TICKETS":           "tickets use the old cipher aes, so a client can forge them (CVE-2025-30156); Berth changes that once all daemons have new keys",
	"AUTH_INSECURE_ROTATING_SERVICE_KEY_TYPE": "the keys for tickets are of the old type aes; they expire a few hours after the tickets have changed to aes256k",
}

// clientKeyChecks are raised as long as clients may have keys of type aes, which Berth's key for volumes is.
var clientKeyChecks = []string{"AUTH_INSECURE_CLIENT_KEY_TYPE", "AUTH_INSECURE_KEYS_ALLOWED", "AUTH_INSECURE_KEYS_CREATABLE"}

// blocking lists the checks that mean that I/O waits.
var blocking = []string{"PG_AVAILABILITY", "OBJECT_UNFOUND", "OSD_FULL", "POOL_FULL"}

// problems returns the health checks, each with Ceph's code. specific replaces their explanations, by code.
func (s *clusterState) problems(specific map[string]string) (all []string) {
	for _, code := range slices.Sorted(maps.Keys(s.Health.Checks)) {
		if check := s.Health.Checks[code]; !check.Muted && !slices.Contains(clientKeyChecks, code) {
			all = append(all, fmt.Sprintf("%s (%s)", cmp.Or(specific[code], explanations[code], check.Summary.Message), code))
		}
	}
	return all
}

// warnings describes the health checks that do not degrade the cluster.
func (s *clusterState) warnings() []string {
	for _, code := range clientKeyChecks {
		if check, raised := s.Health.Checks[code]; raised && !check.Muted {
			return []string{"clients have keys of the old type aes, because kernels before Linux 7.0 support no other; do not disallow that type (" + code + ")"}
		}
	}
	return nil
}

// monitorProblems returns explanations that name the monitors that are down, or whose clocks are off.
func (c client) monitorProblems(ctx context.Context, s *clusterState, monitors []string) map[string]string {
	texts := map[string]string{}
	if down := slices.DeleteFunc(slices.Clone(monitors), func(name string) bool { return slices.Contains(s.Quorum, name) }); len(down) > 0 {
		texts["MON_DOWN"] = "the monitor on " + strings.Join(down, " and ") + " is down"
	}
	var clocks struct {
		Status map[string]struct{ Health string } `json:"time_skew_status"`
	}
	if _, skewed := s.Health.Checks["MON_CLOCK_SKEW"]; !skewed || c.query(ctx, &clocks, "time-sync-status") != nil {
		return texts
	}
	if off := slices.DeleteFunc(monitors, func(name string) bool { return cmp.Or(clocks.Status[name].Health, "HEALTH_OK") == "HEALTH_OK" }); len(off) > 0 {
		texts["MON_CLOCK_SKEW"] = "the clock of " + strings.Join(off, " and ") + " differs from that of the leading monitor; synchronize the hosts with NTP"
	}
	return texts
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
