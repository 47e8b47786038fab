package ceph

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const (
	// The growth is that since the oldest sample, which is between minWindow and maxWindow old.
	sampleInterval, minWindow, maxWindow = 10 * time.Minute, time.Hour, 24 * time.Hour
	// maxEstimate is the longest time that is worth reporting.
	maxEstimate = 10 * 365 * 24 * time.Hour
)

type sample struct {
	at        time.Time
	storedMiB uint64
}

// trend is the history from which the leader estimates. It is not replicated, so a new leader starts again.
type trend struct {
	samples []sample
	// backlog is the largest one of the current recovery.
	backlog uint64
}

// timeFor returns how long an amount takes at a rate per second, or nil if that is too long to matter.
func timeFor(amount uint64, rate float64) *durationpb.Duration {
	if rate <= 0 || float64(amount)/rate > maxEstimate.Seconds() {
		return nil
	}
	return durationpb.New(time.Duration(float64(amount)/rate) * time.Second)
}

// estimate adds the time until the cluster is full, and the progress of a recovery, to a report's figures.
func (t *trend) estimate(now time.Time, report *berthv1.CephReport) {
	f := report.GetFigures()
	if f == nil {
		return
	}
	if r := f.GetRecovery(); r != nil {
		left := r.GetMissing() + r.GetMisplaced()
		t.backlog = max(t.backlog, left, 1)
		if r.PercentDone = uint32((t.backlog - left) * 100 / t.backlog); r.GetActive() {
			r.TimeLeft = timeFor(left, r.GetRate())
		}
	}
	if !report.GetServing() { // the statistics of some data are missing
		return
	}
	if f.GetRecovery() == nil {
		t.backlog = 0
	}
	t.samples = slices.DeleteFunc(t.samples, func(s sample) bool { return now.Sub(s.at) > maxWindow })
	if len(t.samples) == 0 || now.Sub(t.samples[len(t.samples)-1].at) >= sampleInterval {
		t.samples = append(t.samples, sample{now, report.GetStoredMib()})
	}
	if first := t.samples[0]; now.Sub(first.at) >= minWindow {
		f.FullIn = timeFor(f.GetAvailableMib(), (float64(report.GetStoredMib())-float64(first.storedMiB))/now.Sub(first.at).Seconds())
	}
}

// GetCephStatus implements CephService.
func (s *Service) GetCephStatus(ctx context.Context, q *berthv1.GetCephStatusRequest) (*berthv1.CephStatus, error) {
	view, report := s.h.Store.View(), s.latest.Load()
	if view.Resource(ref) == nil {
		return nil, problem.New(problem.NotFound, "", "storage on the hosts' disks is not enabled").WithRemedy("run %s", storagekind.Ceph.EnabledBy)
	}
	status := storagekind.CephStatus(view.Resource(ref))
	status.Figures, status.Warnings = report.GetFigures(), slices.Concat(sharedRacks(status), sharedDisks(view), report.GetWarnings())
	if rpc.PermissionsOf(ctx).Allows(acl.Read, rpc.AnyNamespace) { // the names are those of tenants' buckets
		status.Warnings = append(status.Warnings, orphans(view, report.GetBuckets())...)
	}
	if q.GetStopNodeId() != "" {
		node, err := rpc.FindNode(view, q.GetStopNodeId())
		if err != nil {
			return nil, err
		}
		status.StopRisk = s.StopRisk(ctx, node)
	}
	return status, nil
}

// sharedRacks warns if one rack has most monitors.
func sharedRacks(status *berthv1.CephStatus) (warnings []string) {
	counts := map[string]int{}
	for _, h := range status.GetHosts() {
		if h.GetMonitor() && h.GetRack() != "" && !h.GetRemoving() {
			if counts[h.GetRack()]++; counts[h.GetRack()] == 2 {
				warnings = append(warnings, fmt.Sprintf("rack %s has two monitors, so its loss stops all I/O; remove one of those hosts, and add it again", h.GetRack()))
			}
		}
	}
	return warnings
}

// sharedDisks warns about the backup targets that are buckets of this cluster.
func sharedDisks(view *state.View) (warnings []string) {
	for r := range view.Resources(storagekind.BackupTarget.Name, "") {
		if text := volumerules.SharedDisksWarning(view, r); text != "" {
			warnings = append(warnings, text)
		}
	}
	return warnings
}

// orphans warns about the buckets, given as "ID/NAME", that have no resource.
func orphans(view *state.View, buckets []string) (warnings []string) {
	known := map[string]bool{}
	for r := range view.Resources(storagekind.Bucket.Name, "") {
		known[storagekind.BucketStatus(r).GetId()] = true
	}
	for _, text := range buckets {
		if id, name, ours := strings.Cut(text, "/"); ours && !known[id] {
			warnings = append(warnings, fmt.Sprintf("bucket %s has no resource, and is kept; take it over with adopt = %q", name, id))
		}
	}
	return warnings
}
