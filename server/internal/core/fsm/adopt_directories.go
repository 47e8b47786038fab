package fsm

import (
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// adoptDirectory converts the record of an earlier release's directory, which may be nil, to that of a volume in a
// pool. Only a directory that jobs could use under its name gets a record.
func (a *applier) adoptDirectory(stored *berthv1.Volume, id string) error {
	if stored == nil {
		return problem.New(problem.NotFound, "name", "the record of the directory has been deleted")
	}
	superseded := slices.ContainsFunc(slices.Collect(a.VolumesNamed(stored.GetNamespace(), stored.GetName())), func(other *berthv1.Volume) bool {
		return other != stored && inService(other)
	})
	if superseded || stored.GetUnowned() || stored.GetStatus() == berthv1.Volume_conflict {
		a.setVolumeStatus(stored, berthv1.Volume_conflict, "another volume or namespace has its name"+conflictRemedy)
		a.syncVolumes(a.Node(stored.GetNodeId()))
		return nil
	}
	a.replacePoolVolume(stored, volumerules.AdoptDirectory(stored, id, a.VolumeClaims(stored)))
	a.syncVolumes(a.Node(stored.GetNodeId()))
	if stored.GetStatus() == berthv1.Volume_deleting && stored.GetIntent() != nil {
		adopted := volumerules.Find(a, stored.GetNamespace(), stored.GetName())
		a.replacePoolVolume(adopted, cloneWith(adopted, func(v *berthv1.Volume) {
			v.Name, v.State.DeleteTime = volumerules.BinName(v), a.timestamp
			v.State.ExpireTime = timestamppb.New(a.timestamp.AsTime().Add(berthv1.DefaultDiskRetention))
		}))
	}
	a.deductVolumes()
	return nil
}

// awaitsRelease reports whether a name that a node reports, and that has no record, must not get one. Its volume
// may have been adopted, and then renamed or deleted.
func (a *applier) awaitsRelease(node *berthv1.Node, reported *berthv1.Volume) bool {
	return a.FeatureLevel() >= volumerules.DirectoryLevel && volumerules.HasDirectories(node) &&
		(reported.GetStatus() == berthv1.Volume_conflict || reported.GetState().GetDirectory())
}
