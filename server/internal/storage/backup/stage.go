package backup

import (
	"context"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/storage"
)

// reportTimeout is how long a node may take to report a new entry of its recycle bin.
const reportTimeout = time.Minute

// StageBackup runs on the leader, and returns once RegisterJob can find the entry.
func (s backupService) StageBackup(q *berthv1.BackupRef, stream copyFrames) error {
	ctx := stream.Context()
	q, node, err := s.resolveRef(ctx, q)
	if err != nil {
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
		staged, err = rpc.CheckResponse(staged)
	}
	if err == nil {
		staged, err = s.a.awaitRetained(ctx, staged.GetId())
	}
	if err != nil {
		return err
	}
	return stream.Send(&berthv1.CopyFrame{Body: &berthv1.CopyFrame_Staged{Staged: staged}})
}

func (a *Service) awaitRetained(ctx context.Context, id string) (*berthv1.RetainedDisk, error) {
	for deadline := time.Now().Add(reportTimeout); time.Now().Before(deadline); {
		if d, err := storage.FindRetained(a.Store.View(), id); err == nil {
			return d, nil
		}
		if delay.Sleep(ctx, 100*time.Millisecond) != nil {
			return nil, ctx.Err()
		}
	}
	return nil, problem.New(problem.Unavailable, "node", "the node has unpacked the backup as %s, but has not reported it", id).
		WithRemedy("check %s", problem.Command("berth recycle list"))
}
