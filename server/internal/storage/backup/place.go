package backup

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	defaultTarget = "default"
	// targetLevel is the feature level from which agents store the backups of VMs at targets.
	targetLevel = 3
)

// placeOf returns the place of a VM's backups: the requested one, or else its group's target.
func placeOf(place string, group *berthv1.Group) string {
	if policy := group.GetBackup(); place == "" && policy != nil {
		return berthv1.TargetPlacePrefix + cmp.Or(policy.GetTarget(), defaultTarget)
	}
	return place
}

// defaultPlace returns the default target as a place, or "" if a VM's namespace or node cannot use it.
func (s backupService) defaultPlace(vm string, node *berthv1.Node) string {
	namespace, _, _ := strings.Cut(vm, "/")
	target, _, _ := s.a.volumes.Target(s.a.Store.View(), namespace, defaultTarget) // the order reports missing credentials
	if target == nil || vm == "" || node.AgentFeatureLevel() < targetLevel {
		return ""
	}
	return berthv1.TargetPlacePrefix + defaultTarget
}

// findPlace sets the place of a reference without one to the default target, if that has the backup. The
// VM's earlier backups may be at the node's own location.
func (s backupService) findPlace(ctx context.Context, ref *berthv1.BackupRef, node *berthv1.Node) error {
	if ref.GetPlace() != "" {
		return nil
	}
	q := proto.CloneOf(ref)
	if q.Place, q.Selected = s.defaultPlace(ref.GetMachine(), node), false; q.GetPlace() == "" {
		return nil
	}
	listed, err := s.list(ctx, q, node)
	if slices.ContainsFunc(listed.GetBackups(), func(b *berthv1.Backup) bool { return ref.GetId() == "" || ref.GetId() == b.GetId() }) {
		ref.Place = q.GetPlace()
	}
	if problem.Is(err, problem.Unsupported) { // the node has no restic
		return nil
	}
	return err
}
