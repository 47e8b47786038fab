package api

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/storage"
)

// withRestore returns the registration of a job whose instance starts with an entry of the recycle
// bin.
func (s jobService) withRestore(ctx context.Context, sub *feature.Submission, diskID string) (registration, error) {
	view, job, stored := sub.View, sub.Job, sub.Stored()
	d, err := storage.FindRetained(view, diskID)
	if err != nil {
		return registration{}, err
	}
	g := job.GroupNamed(d.GetGroup())
	switch {
	case d.GetNamespace() != job.GetNamespace() || d.GetJob() != job.GetName() || d.GetDisk() != "" || view.Alloc(d.GetAllocId()) != nil:
		return registration{}, storage.ErrNoRetainedDisk(diskID)
	case !job.KeepsLocalDisks(d.GetGroup()) || int(d.GetIndex()) >= scheduler.GroupSize(job, g):
		return registration{}, problem.New(problem.Invalid, "restore_disk_id", "the job has no instance %s with persistent disks on its node", d.Instance())
	case stored != nil && !stored.GetStopped():
		return registration{}, problem.New(problem.Conflict, "restore_disk_id", "job %q is not stopped", job.GetName()).
			WithRemedy("restore the disks with %s %s", problem.Command("berth recycle restore"), d.GetId())
	}
	restore := &berthv1.DiskRestore{DiskId: d.GetId(), Group: d.GetGroup(), Index: d.GetIndex()}
	for a := range view.AllocsByJob(job.GetNamespace(), job.GetName()) {
		if !d.BelongsTo(a) {
			continue
		}
		if !a.Terminal() && a.Wanted() {
			return registration{}, problem.New(problem.Conflict, "restore_disk_id", "%s has not stopped yet", a.Name()).WithRemedy("retry when it has stopped")
		}
		restore.ReplacedAllocs = append(restore.ReplacedAllocs, a.GetId())
	}
	sub.Job = proto.CloneOf(job)
	sub.Job.Restore = restore
	r, err := s.admitted(ctx, sub)
	if err != nil {
		return registration{}, err
	}
	r.restore = restore
	return r, nil
}
