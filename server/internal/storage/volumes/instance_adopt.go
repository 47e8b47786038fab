package volumes

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/security/tenancy"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/lineage"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// A node has instance volumes without a record after an upgrade, after the restore of a cluster snapshot, and when
// it has replaced a disk or unpacked a backup. It reports all of its volumes in each session, and the leader records
// the unknown ones where they are.

// These bound what an agent can add to the state.
const (
	maxReported       = 256
	maxReportedBytes  = 8 << 10
	maxVolumesPerNode = 20000
)

// AdoptInstanceVolumes records the volumes in a node's report that the state lacks. It runs on the leader.
func (m *Manager) AdoptInstanceVolumes(ctx context.Context, q *berthv1.ReportInstanceVolumesRequest) (*berthv1.ReportInstanceVolumesResponse, error) {
	view, resp := m.cfg.Store.View(), &berthv1.ReportInstanceVolumesResponse{}
	node := view.Node(q.GetNodeId())
	existing := sync.OnceValue(func() int { return len(slices.Collect(view.VolumesOn(node.GetId()))) })
	switch {
	case view.FeatureLevel() < volumerules.DirectoryLevel || node == nil:
		return nil, problem.New(problem.Unavailable, "", "the disks of jobs become volumes at feature level %d, on a registered node", volumerules.DirectoryLevel)
	case len(q.GetVolumes()) > maxReported:
		return nil, problem.New(problem.Invalid, "volumes", "a report has at most %d volumes", maxReported)
	}
	for _, found := range q.GetVolumes() {
		stored := recordWithID(m.cfg.Store.View(), found.GetId())
		if found.GetId() != "" && stored.GetNodeId() == node.GetId() {
			continue
		}
		duplicate, err := false, checkFound(found, existing())
		if err == nil {
			duplicate, err = m.adoptFound(ctx, node, found, stored)
		}
		if err != nil {
			m.cfg.Log.Info("cannot record the disks of an instance yet", slog.String("node", node.GetName()), slog.String("id", fmt.Sprintf("%.80s", found.GetId())), slog.Any("error", err))
			resp.UndecidedIds = append(resp.UndecidedIds, found.GetId())
		} else if duplicate {
			resp.DuplicateIds = append(resp.DuplicateIds, found.GetId())
		}
	}
	return resp, nil
}

// checkFound refuses a description of a volume on a node that already has some.
func checkFound(found *berthv1.FoundInstanceVolume, existing int) error {
	shared := found.GetInstance().GetShared()
	escapes := slices.ContainsFunc(shared, func(d *berthv1.SharedDirectory) bool { return !filepath.IsLocal(d.GetPath()) })
	switch {
	case !berthv1.ValidVolumeName(found.GetId()) || escapes || !found.GetLocal() && len(shared) == 0:
		return problem.New(problem.Invalid, "volumes", "the volume has an invalid ID or path, or no data")
	case proto.Size(found) > maxReportedBytes || existing >= maxVolumesPerNode:
		return problem.New(problem.Exhausted, "volumes", "the limit is %d volumes on a node, each described in %d bytes", maxVolumesPerNode, maxReportedBytes)
	}
	return nil
}

// adoptFound records a volume that has no record on its node. stored is the record with its ID, or nil. duplicate is
// set if the volume exists elsewhere.
func (m *Manager) adoptFound(ctx context.Context, node *berthv1.Node, found *berthv1.FoundInstanceVolume, stored *berthv1.Volume) (duplicate bool, _ error) {
	view := m.cfg.Store.View()
	v := recordOfFound(view, node, found, time.Now())
	here := volumerules.Place{Pool: volumerules.LocalPool, NodeID: node.GetId()}
	if stored != nil && (!found.GetLocal() || slices.Contains(slices.Collect(volumerules.Places(stored)), here)) {
		return false, nil
	}
	// The record is removed only after its data, so data that still exists was not destroyed meanwhile.
	if exists, err := m.hasData(ctx, view, v); found.GetLocal() && !exists {
		return false, err
	}
	if stored == nil {
		return false, m.replace(ctx, nil, v)
	}
	// The volume has moved since the cluster snapshot that holds its record, unless the record is right.
	i := volumerules.InstanceOf(stored)
	lastUse := cmp.Or(lineage.LastToRun(view, volumerules.Owner(view, stored)).GetCreateTime(), i.GetAllocCreateTime())
	if i == nil || volumerules.OnlyShared(stored) || found.GetInstance().GetAllocCreateTime().AsTime().Before(lastUse.AsTime()) {
		return true, nil
	}
	if exists, err := m.hasData(ctx, view, stored); exists || err != nil {
		return exists, err
	}
	next := proto.CloneOf(stored)
	next.NodeId, next.NodeName, next.StatusReason = node.GetId(), node.GetName(), ""
	next.State.Move, next.State.Writers, next.State.Missing = nil, nil, false
	return false, m.replace(ctx, stored, next)
}

// recordWithID returns the record that has the ID of reported data, or nil.
func recordWithID(view *state.View, id string) *berthv1.Volume {
	for v := range view.VolumesWithID(id) {
		return v
	}
	return nil
}

// hasData asks a volume's node whether it has the directory. A removed node has none.
func (m *Manager) hasData(ctx context.Context, view *state.View, v *berthv1.Volume) (bool, error) {
	if view.Node(v.GetNodeId()) == nil {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	_, err := m.order(ctx, view, v, "", &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_inspect})
	if hadNoEffect(err) && problem.Is(err, problem.NotFound) {
		return false, nil
	}
	return err == nil, err
}

// recordOfFound returns the record for reported data. Data that no allocation of the node owns goes to the recycle bin.
func recordOfFound(view *state.View, node *berthv1.Node, found *berthv1.FoundInstanceVolume, now time.Time) *berthv1.Volume {
	i, home := proto.CloneOf(cmp.Or(found.GetInstance(), &berthv1.InstanceVolume{})), node
	if !found.GetLocal() {
		home = nil
	}
	v := newInstanceVolume(found.GetNamespace(), found.GetId(), i, home)
	v.Status, i.IncomingAllocId, i.RestoreId = berthv1.Volume_ready, "", ""
	if i.GetDisk() != nil {
		i.Released, i.Disk.Restoring = true, false
	}
	a := view.Alloc(i.GetAllocId())
	if i.GetDisk() == nil && found.GetLocal() && !beganEphemeral(view, a) {
		volumerules.Exempt(v)
	}
	current := i.GetCopiedTo() == "" || view.Alloc(i.GetCopiedTo()) != nil // the copy's own volume is then found first
	if !i.GetReleased() && a.GetNodeId() == node.GetId() && current && lineage.OwnedBy(lineage.VolumesOfInstance(view, a), a.GetId()) == nil {
		copiedTo := i.GetCopiedTo()
		v.Namespace = a.GetNamespace()
		lineage.SetOwner(view, v, a)
		if i.CopiedTo = copiedTo; !a.Ended() && found.GetLocal() {
			v.State.Writers = []*berthv1.VolumeWriter{{NodeId: node.GetId(), AllocId: a.GetId()}}
		}
		if leftBehind(view, a, found) {
			i.Reason = lineage.ReasonLeftBehind
		}
		volumerules.NameInstanceVolume(view, v)
		return v
	}
	var expiry time.Time
	if found.GetExpireTime() != nil {
		expiry = found.GetExpireTime().AsTime()
	}
	i.Orphaned = !i.GetReleased() && a == nil && expiry.IsZero() && !found.GetProvisional()
	i.Released, i.Reason = true, cmp.Or(i.GetReason(), "unknown to the servers")
	volumerules.Recycle(v, now, expiry)
	volumerules.NameInstanceVolume(view, v)
	ns, d := view.Namespace(found.GetNamespace()), &berthv1.RetainedDisk{NamespaceId: found.GetNamespaceId(), CreateTime: i.GetAllocCreateTime()}
	if ns == nil || tenancy.ForeignDisk(d, ns, view.DeletedNamespace(found.GetNamespace())) {
		v.Namespace = tenancy.Retired(found.GetNamespace())
	}
	return v
}

// leftBehind reports whether an instance has continued without the reported data of its allocation, as after the
// removal of the node.
func leftBehind(view *state.View, a *berthv1.Alloc, found *berthv1.FoundInstanceVolume) bool {
	disposable := found.GetExpireTime() != nil || found.GetProvisional() || found.GetInstance().GetCopiedTo() != "" || a.MovedTo() != ""
	return !disposable && a.Terminal() && lineage.NewIndex(view).Claim(a).Head == nil
}

// beganEphemeral reports whether an in-place update has given persistent data to an allocation, which may be nil.
func beganEphemeral(view *state.View, a *berthv1.Alloc) bool {
	for _, version := range view.JobVersions(a.GetNamespace(), a.GetJob()) { // newest first
		if !version.GetSubmitTime().AsTime().After(a.GetCreateTime().AsTime()) {
			return !version.HasInstanceVolume(a.GetGroup())
		}
	}
	return false
}
