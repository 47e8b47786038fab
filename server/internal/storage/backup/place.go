package backup

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

const defaultTarget = "default"

// destinationTimeout limits the listing of a destination that a request has not named.
const destinationTimeout = 30 * time.Second

// placeOf returns the place of a VM's backups: the requested one, or else its group's target. group may be nil.
func placeOf(place string, group *berthv1.Group) string {
	return cmp.Or(place, berthv1.TargetPlacePrefix+cmp.Or(group.GetBackup().GetTarget(), defaultTarget))
}

// source is where a request reads the backups of a VM.
type source struct {
	// ref has the VM's name, and a place that is empty for the node's first destination.
	ref  *berthv1.BackupRef
	node *berthv1.Node
	// implied is set if the request names no place, so that the node's first destination is read too.
	implied bool
}

// locate returns the node to ask for backups, and fills in the VM's name and the place.
func (s backupService) locate(ctx context.Context, q *berthv1.BackupRef) (from source, err error) {
	q = proto.CloneOf(q)
	var group *berthv1.Group
	if q.GetAllocId() != "" {
		var alloc *berthv1.Alloc
		if alloc, _, from.node, err = s.a.LocateTask(ctx, q.GetAllocId(), &q.Task); err != nil {
			return from, err
		}
		group, q.AllocId, q.Machine = s.groupOf(alloc), alloc.GetId(), cmp.Or(q.GetMachine(), backupVMName(alloc, q.GetTask()))
	}
	if from.ref = q; q.GetMachine() != "" { // only a destination can be listed as a whole
		from.implied, q.Place = q.GetPlace() == "" && (from.node != nil || q.GetNode() != ""), placeOf(q.GetPlace(), group)
	}
	switch target, atTarget := strings.CutPrefix(q.GetPlace(), berthv1.TargetPlacePrefix); {
	case q.GetNode() != "":
		from.node, err = rpc.FindNode(s.a.Store.View(), q.GetNode())
	case from.node != nil:
	case atTarget && q.GetMachine() != "":
		from.node, err = volumes.TargetNode(s.a.Store.View(), target)
	case q.GetAllocId() != "":
		err = problem.New(problem.NotFound, "alloc_id", "the allocation's node was removed").WithRemedy("specify another node that can access the backups")
	default:
		err = problem.New(problem.Invalid, "alloc_id", "specify an allocation or a node")
	}
	return from, err
}

// resolveRef returns a reference to the place that has the selected backup, and the node to ask for it.
func (s backupService) resolveRef(ctx context.Context, q *berthv1.BackupRef) (*berthv1.BackupRef, *berthv1.Node, error) {
	from, err := s.locate(ctx, q)
	if err != nil {
		return nil, nil, err
	}
	all, err := s.withDestination(ctx, from)
	if b := newestMatch(all, q.GetId()); b != nil && b.GetTarget() == "" {
		from.ref.Place = ""
	}
	return from.ref, from.node, err
}

// withDestination lists the backups at both places of a source, oldest first. It returns nil if the node's first
// destination, to which only earlier releases wrote, has none or cannot be read.
func (s backupService) withDestination(ctx context.Context, from source) ([]*berthv1.Backup, error) {
	if !from.implied {
		return nil, nil
	}
	q := proto.CloneOf(from.ref)
	q.Place, q.Selected = "", false
	// Most nodes have no destination, and one that hangs must not block the target.
	brief, cancel := context.WithTimeout(ctx, destinationTimeout)
	defer cancel()
	old, _ := s.list(brief, q, from.node)
	if len(old) == 0 {
		return nil, nil
	}
	q.Place = from.ref.GetPlace()
	current, err := s.list(ctx, q, from.node)
	// A target that cannot be read may have newer backups, so only an explicit ID selects an old one then.
	if selected := from.ref.GetId() != "" && newestMatch(old, from.ref.GetId()) != nil; err != nil && !selected && !problem.Is(err, problem.NotFound) {
		return nil, err
	}
	return slices.SortedStableFunc(slices.Values(append(old, current...)), func(a, b *berthv1.Backup) int { return cmp.Compare(a.GetId(), b.GetId()) }), nil
}

// newestMatch returns the backup with an ID or, if id is empty, the newest, preferably of the request's own VM. It
// returns nil if there is none.
func newestMatch(all []*berthv1.Backup, id string) (found *berthv1.Backup) {
	own := func(b *berthv1.Backup) bool { return !b.GetOtherVm() && !b.GetForeign() }
	for _, b := range all {
		if b.GetId() == id || id == "" && (found == nil || own(b) || !own(found)) {
			found = b
		}
	}
	return found
}
