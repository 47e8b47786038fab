package recorder

import (
	"cmp"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/footprint"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

func (b *batch) describeVolume(before, after *berthv1.Volume) {
	v := cmp.Or(after, before)
	if v.GetType() == berthv1.VolumeHost || footprint.DefinitionOnly(v) {
		return
	}
	s := subject{b: b, object: object{v.GetNamespace(), KindVolume, volumerules.Name(v)}}
	if vm := v.GetState().GetVm(); vm != "" {
		s.related = []string{"vm/" + vm}
	}
	restore := s.command("volume restore")
	if i := volumerules.InstanceOf(v); i != nil {
		s.related, restore = []string{KindJob + "/" + i.GetJob()}, "berth recycle restore "+v.GetState().GetId()
	}
	gone := func(v *berthv1.Volume) bool { return v == nil || v.GetStatus() == berthv1.Volume_deleting }
	switch {
	case before == nil:
		s.emit(event{action: "created"})
	case gone(before): // its deletion has been recorded
	case gone(after) && volumerules.Deleted(before):
		s.emit(event{action: "purged", summary: "purged %s from the recycle bin"})
	case gone(after):
		s.emit(event{action: "deleted"})
	case volumerules.Deleted(after) && !volumerules.Deleted(before):
		s.emit(event{action: "deleted", detail: "moved to the recycle bin", next: restore})
	case volumerules.Deleted(before) && !volumerules.Deleted(after):
		s.emit(event{action: "restored", summary: "restored %s from the recycle bin"})
	case volumerules.Name(before) != s.name:
		s.related = append(s.related, KindVolume+"/"+volumerules.Name(before))
		s.emit(event{action: "renamed", detail: "was " + volumerules.Name(before)})
	default:
		s.describeVolumeUpdate(before, after)
		s.describeWriters(before, after)
	}
}

// operations has the summaries of the operations that callers request and that the leader finishes.
var operations = map[berthv1.VolumeOperation_Action]string{
	berthv1.VolumeOperation_snapshot:        "requested a snapshot of %s",
	berthv1.VolumeOperation_delete_snapshot: "requested the deletion of a snapshot of %s",
	berthv1.VolumeOperation_revert:          "requested the revert of %s to a snapshot",
}

func (s subject) describeVolumeUpdate(before, after *berthv1.Volume) {
	was, is := before.GetState(), after.GetState()
	if fields := changedFields(before.GetSpec(), after.GetSpec()); len(fields) > 0 {
		s.emit(event{action: "updated", detail: changed(fields)})
	}
	if source := is.GetOperation().GetVm().GetRestore(); source.GetStartTime() != nil && was.GetOperation() == nil {
		s.emit(event{action: "requested", summary: "requested the restore of %s from a backup", detail: source.GetId()})
	} else if r := is.GetRestore(); r != nil && is.GetOperation() == nil && !r.GetTime().AsTime().Equal(was.GetRestore().GetTime().AsTime()) {
		summary := "the restore of %s ended without changing it"
		if r.Incomplete() {
			summary = "a restore or revert left %s incomplete"
		}
		s.emit(event{action: "failed", summary: summary, detail: r.GetReason(), warning: true})
	} else if done := was.GetOperation().GetVm().GetRestore(); done.GetStartTime() != nil && is.GetOperation() == nil && is.GetRestore() == nil {
		s.emit(event{action: "restored", summary: "restored %s from a backup", detail: done.GetId()})
	} else if op := is.GetOperation(); op != nil && was.GetOperation() == nil && s.b.entry.GetActor() != nil && operations[op.GetAction()] != "" {
		s.emit(event{action: "requested", summary: operations[op.GetAction()], detail: op.GetName()})
	}
	for _, snapshot := range missing(is.GetSnapshots(), was.GetSnapshots(), (*berthv1.VolumeSnapshot).GetName) {
		s.emit(event{action: "snapshot", summary: "took a snapshot of %s", detail: snapshot.GetName()})
	}
	for _, snapshot := range missing(was.GetSnapshots(), is.GetSnapshots(), (*berthv1.VolumeSnapshot).GetName) {
		s.emit(event{action: "snapshot", summary: "deleted a snapshot of %s", detail: snapshot.GetName()})
	}
	if id := is.GetLastBackup().GetId(); id != "" && id != was.GetLastBackup().GetId() && !isOlder(is.GetLastBackup(), was.GetLastBackup()) {
		s.emit(event{action: "backup", summary: "backed up %s", detail: id})
	}
	if is.GetBackupError() != "" && was.GetBackupError() == "" {
		s.emit(event{action: "failed", summary: "the backup of %s failed", detail: is.GetBackupError(), warning: true})
	}
	if is.GetSnapshotError() != "" && was.GetSnapshotError() == "" {
		s.emit(event{action: "failed", summary: "a snapshot of %s failed", detail: is.GetSnapshotError(), warning: true})
	}
	if was.GetPool() != "" && (was.GetPool() != is.GetPool() || before.GetNodeId() != after.GetNodeId()) {
		s.emit(event{action: "moved", detail: "now in pool " + is.GetPool() + onNode(after.GetNodeName())})
	}
	if status := after.GetStatus(); status != before.GetStatus() && before.GetStatus() != berthv1.Volume_creating {
		s.emit(event{action: status.String(), summary: "%s has the status " + status.String(), detail: after.GetStatusReason(), warning: status != berthv1.Volume_ready})
	}
}

func onNode(name string) string {
	if name == "" {
		return ""
	}
	return " on " + name
}

// isOlder reports whether a volume's newest backup has stepped back, because a later one was deleted.
func isOlder(b, than *berthv1.VolumeBackup) bool {
	return b.GetCreateTime().AsTime().Before(than.GetCreateTime().AsTime())
}
