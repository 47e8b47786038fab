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

// findPlace sets the place of a reference without one to the default target, unless that lacks the backup and
// the node has a location of its own, where the VM's earlier backups may be.
func (s backupService) findPlace(ctx context.Context, ref *berthv1.BackupRef, node *berthv1.Node) error {
	place := s.defaultPlace(ref.GetMachine(), node)
	if ref.GetPlace() != "" || place == "" {
		return nil
	}
	q := proto.CloneOf(ref)
	q.Place, q.Selected = place, false
	listed, err := s.list(ctx, q, node)
	if problem.Is(err, problem.Unsupported) { // the node has no restic
		return nil
	} else if err != nil {
		return err
	}
	found := slices.ContainsFunc(listed.GetBackups(), func(b *berthv1.Backup) bool { return ref.GetId() == "" || ref.GetId() == b.GetId() })
	if q.Place = ""; !found {
		_, err = s.list(ctx, q, node) // the request itself reports other errors
	}
	if found || problem.Is(err, problem.Unsupported) {
		ref.Place = place
	}
	return nil
}
