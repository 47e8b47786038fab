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

const defaultTarget = "default"

// placeOf returns the place of a VM's backups: the requested one, or else its group's target.
func placeOf(place string, group *berthv1.Group) string {
	if policy := group.GetBackup(); place == "" && policy != nil {
		return berthv1.TargetPlacePrefix + cmp.Or(policy.GetTarget(), defaultTarget)
	}
	return place
}

// defaultPlaces returns the places to try, in order, for a VM whose request and group name none. "" is the node's
// first location. The default target precedes it only for a VM that has nothing but volumes. group may be nil.
func (s backupService) defaultPlaces(vm string, group *berthv1.Group, task string) []string {
	namespace, _, _ := strings.Cut(vm, "/")
	target, _, _ := s.a.volumes.Target(s.a.Store.View(), namespace, defaultTarget) // the order reports missing credentials
	switch place := berthv1.TargetPlacePrefix + defaultTarget; {
	case target == nil || vm == "":
		return []string{""}
	case len(group.TaskNamed(task).VolumeDisks()) > 0 && len(group.DiskNames(task)) == 0:
		return []string{place, ""}
	default:
		return []string{"", place}
	}
}

// findPlace returns the first default place that has the backup, or else the first that the node can use.
func (s backupService) findPlace(ctx context.Context, ref *berthv1.BackupRef, node *berthv1.Node, group *berthv1.Group) string {
	places := s.defaultPlaces(ref.GetMachine(), group, ref.GetTask())
	if len(places) == 1 {
		return places[0]
	}
	var usable []string
	for _, place := range places {
		q := proto.CloneOf(ref)
		q.Place, q.Selected = place, false
		listed, err := s.list(ctx, q, node)
		found := slices.ContainsFunc(listed.GetBackups(), func(b *berthv1.Backup) bool { return ref.GetId() == "" || ref.GetId() == b.GetId() })
		switch {
		case problem.Is(err, problem.Unsupported): // the node has no location, or no restic
		case found, err != nil && len(usable) == 0: // the request itself reports the error
			return place
		default:
			usable = append(usable, place)
		}
	}
	return append(usable, "")[0]
}
