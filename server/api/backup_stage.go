package api

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/state"
)

const (
	// restoreLevel is the feature level from which agents honour Job.restore.
	restoreLevel = 3
	// reportTimeout is how long a node may take to report a new entry of its recycle bin.
	reportTimeout = time.Minute
)

// StageBackup runs on the leader, and returns once RegisterJob can find the entry.
func (s backupService) StageBackup(q *berthv1.BackupRef, stream copyFrames) error {
	ctx := stream.Context()
	q, node, err := s.resolveRef(ctx, q)
	if err != nil {
		return err
	}
	if err := checkAgentsRestore(s.a.store.View()); err != nil {
		return err
	}
	var staged *berthv1.RetainedDisk
	err = s.request(ctx, node, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_StageBackup{StageBackup: q}}, func(f *berthv1.StreamFrame) error {
		if d := f.GetCopy().GetStaged(); d != nil {
			staged = d
			return nil
		}
		return forwardFrames(stream)(f)
	})
	if err == nil {
		staged, err = checkResponse(staged)
	}
	if err == nil {
		staged, err = s.a.awaitRetained(ctx, staged.GetId())
	}
	if err != nil {
		return err
	}
	return stream.Send(&berthv1.CopyFrame{Body: &berthv1.CopyFrame_Staged{Staged: staged}})
}

func (a *API) awaitRetained(ctx context.Context, id string) (*berthv1.RetainedDisk, error) {
	for deadline := time.Now().Add(reportTimeout); time.Now().Before(deadline); {
		if d, err := findRetained(a.store.View(), id); err == nil {
			return d, nil
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return nil, problem.New(problem.Unavailable, "node", "the node has unpacked the backup as %s, but has not reported it", id).
		WithRemedy("check %s", problem.Command("berth recycle list"))
}

// checkAgentsRestore refuses a restore while the instance could be placed on an agent that would
// start it with other disks.
func checkAgentsRestore(view *state.View) error {
	for n := range view.Nodes("") {
		if !n.IsMachine() && n.GetStatus() != berthv1.Node_down && n.AgentFeatureLevel() < restoreLevel {
			return problem.New(problem.Conflict, "", "the agent on %s is too old to start a VM from restored disks", n.GetName()).
				WithRemedy("upgrade all agents, or restore as a clone under another job name")
		}
	}
	return nil
}

// withRestore returns the registration of a job whose instance starts with an entry of the recycle
// bin.
func (s jobService) withRestore(ctx context.Context, sub *submission, diskID string) (registration, error) {
	view, job, stored := sub.view, sub.job, sub.stored()
	d, err := findRetained(view, diskID)
	if err != nil {
		return registration{}, err
	}
	g := job.GroupNamed(d.GetGroup())
	switch {
	case d.GetNamespace() != job.GetNamespace() || d.GetJob() != job.GetName() || d.GetDisk() != "" || view.Alloc(d.GetId()) != nil:
		return registration{}, errNoRetainedDisk(diskID)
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
	sub.job = proto.CloneOf(job)
	sub.job.Restore = restore
	r, err := s.admitted(ctx, sub)
	if err != nil {
		return registration{}, err
	}
	r.restore = restore
	return r, checkAgentsRestore(view)
}
