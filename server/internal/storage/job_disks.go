package storage

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// chargeJobDisks is the admission step that records the sizes of a job's VM disks, and checks them
// against the quota. The FSM repeats the check, for concurrent submissions.
func chargeJobDisks(_ context.Context, s *feature.Submission) error {
	if s.View.FeatureLevel() < volumerules.JobDiskLevel {
		return nil
	}
	sizes := volumerules.DiskSizes(s.View, s.Job, s.Stored())
	if len(sizes)+len(s.Job.GetVmDiskMib()) == 0 && !slices.ContainsFunc(s.Job.GetGroups(), (*berthv1.Group).HasStickyFiles) {
		return nil
	}
	s.Job = proto.CloneOf(s.Job)
	s.Job.VmDiskMib = sizes
	next := proto.CloneOf(s.Job)
	next.Stopped, next.Purge, next.Status, next.Version = false, false, berthv1.Job_pending, 0 // a revert has the fields of a stored version
	return volumerules.CheckJobDisks(s.View, next, s.Stored())
}
