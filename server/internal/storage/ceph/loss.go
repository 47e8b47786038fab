package ceph

import (
	"fmt"
	"slices"
	"sync"

	"github.com/berthd/berth/internal/fleet/failure"
	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// Losses predicts from the status whether Ceph keeps serving without some hosts. Unlike StopRisk, which asks Ceph
// about one host before it stops, it covers racks and snapshots, and needs no agent.
var Losses = feature.LossSource{Prepare: func(view *state.View) func(*feature.Loss) {
	status := storagekind.CephStatus(view.Resource(ref))
	buckets := sync.OnceValue(func() []string {
		return feature.NamespacesOf(view.Resources(storagekind.Bucket.Name, ""), func(*berthv1.Resource) bool { return true })
	})
	files := sync.OnceValue(func() []string {
		return feature.NamespacesOf(volumerules.Live(view, ""), func(v *berthv1.Volume) bool { return volumerules.OnCephFS(view, v) })
	})
	all := sync.OnceValue(func() []string {
		volumes := feature.NamespacesOf(volumerules.Live(view, ""), func(v *berthv1.Volume) bool {
			return volumerules.PoolNamed(view, v.GetState().GetPool()).Spec.GetRbd().GetCeph() != ""
		})
		return slices.Compact(slices.Sorted(slices.Values(slices.Concat(volumes, buckets()))))
	})
	return func(l *feature.Loss) {
		if !slices.ContainsFunc(l.Nodes, func(n *berthv1.Node) bool { return hostOn(status, n.GetId()) != nil }) {
			return
		}
		add := func(impact *berthv1.FailureImpact, users func() []string) {
			if impact == nil {
				return
			}
			impact.Kind, impact.Name, impact.Cause = ref.GetKind(), ref.GetName(), failure.Storage
			if impact.GetVerdict() != failure.Survives {
				impact.DependentNamespaces = users()
			}
			l.Add(impact)
		}
		whole := clusterImpact(status, l)
		if add(whole, all); whole.GetVerdict() != failure.Fails {
			add(filesystemImpact(status, l), files)
			add(gatewayImpact(status, l), buckets)
		}
	}
}}

// clusterImpact returns whether the monitors and the OSDs keep serving.
func clusterImpact(status *berthv1.CephStatus, l *feature.Loss) *berthv1.FailureImpact {
	stops := func(remedy, format string, args ...any) *berthv1.FailureImpact {
		return &berthv1.FailureImpact{Verdict: failure.Fails, Summary: "Ceph stops all I/O", Reason: fmt.Sprintf(format, args...), Remedy: remedy}
	}
	monitors, lostMonitor := 0, false
	for name := range status.GetMonitors() {
		if h := named(status.GetHosts(), name); h == nil || l.Spares(h.GetNodeId()) {
			monitors++
		} else if l.Includes(h.GetNodeId()) {
			lostMonitor = true
		}
	}
	copies, total := int(status.GetCopies()), len(status.GetMonitors())
	minSize := copies - copies/2 // Ceph's default, which Berth keeps
	missing, lostDisk := missingCopies(status, l)
	const remedy = "give Ceph at least three hosts, in three racks with failure_domain = \"rack\"; see " + statusCommand
	switch {
	case !status.GetHoldsData() || !lostMonitor && !lostDisk:
		return &berthv1.FailureImpact{Verdict: failure.Survives, Summary: "Ceph loses no data that is in use"}
	case monitors <= total/2:
		return stops(remedy, "%d of its %d monitors would remain", monitors, total)
	case lostDisk && copies-missing < minSize:
		return stops(remedy, "some data would have %d of %d copies, and needs %d", max(copies-missing, 0), copies, minSize)
	case status.GetHealth() != healthy: // a recovery may be in progress, or a monitor may be out of the quorum
		return &berthv1.FailureImpact{
			Verdict: failure.Unknown, Summary: "Ceph may stop all I/O", Reason: "its health is " + status.GetHealth() + ", so data may already lack copies", Remedy: "see " + statusCommand,
		}
	}
	return &berthv1.FailureImpact{Verdict: failure.Survives, Summary: "Ceph keeps serving, with less redundancy"}
}

// missingCopies returns how many copies some data certainly lacks after a loss, and whether the loss includes a
// working disk. Ceph spreads data over all combinations of failure domains, so each affected domain costs one copy.
func missingCopies(status *berthv1.CephStatus, l *feature.Loss) (missing int, lostDisk bool) {
	working, affected := map[string]bool{}, map[string]bool{}
	for _, h := range status.GetHosts() {
		if !slices.ContainsFunc(h.GetDisks(), hasRun) {
			continue
		}
		domain := h.GetName()
		if status.GetAcrossRacks() {
			domain = h.GetRack()
		}
		up := slices.ContainsFunc(h.GetDisks(), func(d *disk) bool { return hasRun(d) && d.GetState() != storagekind.DiskDown })
		if working[domain] = working[domain] || up; up && !l.Spares(h.GetNodeId()) {
			affected[domain], lostDisk = true, lostDisk || l.Includes(h.GetNodeId())
		}
	}
	usable := 0
	for _, up := range working {
		if up {
			usable++
		}
	}
	// Ceph cannot replace the copies of a domain that is down unless it has a spare one.
	return len(affected) + max(int(status.GetCopies())-usable, 0), lostDisk
}

// filesystemImpact returns an impact if no metadata server remains, or nil.
func filesystemImpact(status *berthv1.CephStatus, l *feature.Loss) *berthv1.FailureImpact {
	lost := false
	for _, name := range append([]string{status.GetFilesystem().GetActive()}, status.GetFilesystem().GetStandbys()...) {
		if h := named(status.GetHosts(), name); h != nil && l.Spares(h.GetNodeId()) {
			return nil
		} else if h != nil {
			lost = lost || l.Includes(h.GetNodeId())
		}
	}
	if !lost {
		return nil
	}
	return &berthv1.FailureImpact{Verdict: failure.Fails, Summary: "the shared volumes in Ceph stop", Reason: "no metadata server would remain", Remedy: "see " + statusCommand}
}

// gatewayImpact returns an impact if the S3 endpoint or the last S3 gateway is lost, or nil.
func gatewayImpact(status *berthv1.CephStatus, l *feature.Loss) *berthv1.FailureImpact {
	var lost, remains, endpoint bool
	for _, h := range status.GetHosts() {
		if h.GetGateway().GetReady() {
			gone := l.Includes(h.GetNodeId())
			lost, remains, endpoint = lost || gone, remains || l.Spares(h.GetNodeId()), endpoint || gone && gatewayURL(h) == status.GetS3Endpoint()
		}
	}
	switch {
	case lost && !remains:
		return &berthv1.FailureImpact{Verdict: failure.Fails, Summary: "the buckets become unreachable", Reason: "no S3 gateway would remain", Remedy: "see " + statusCommand}
	case endpoint:
		return &berthv1.FailureImpact{
			Verdict: failure.Survives, Summary: "the buckets' endpoint changes", Reason: "it is the address of one gateway", Remedy: "set s3_endpoint to a load balancer",
		}
	}
	return nil
}
