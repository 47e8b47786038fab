package backup

import (
	"context"
	"slices"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	backupTimeout = 24 * time.Hour
	// drainWait is how long a scheduled backup may keep a drain waiting. It then pauses for as long.
	drainWait = 15 * time.Minute
)

var errDrain = problem.New(problem.Timeout, "node", "the backup was cancelled after %v, because it kept a drain of its node waiting", drainWait)

// nodeOf returns the node that backs up a subject, and reports whether a backup can start now. A volume that no
// node can reach is attempted, so that its status shows why.
func (a *Service) nodeOf(view *state.View, s subject) (id string, ready bool) {
	if s.kind == kindVolume {
		return a.volumes.BackupNode(view, s.volume)
	}
	return s.alloc.GetNodeId(), !s.unknown && s.alloc.GetStatus() == berthv1.Alloc_running
}

// backUpOnSchedule backs up a subject on a node, and records a failure.
func (a *Service) backUpOnSchedule(ctx context.Context, s subject, node string) (err error) {
	limited, cancel := context.WithTimeout(ctx, backupTimeout)
	defer cancel()
	err = yieldToDrain(limited, a.Store, node, func(ctx context.Context) error {
		if s.kind == kindVolume {
			_, err := a.volumes.Backup(ctx, s.volume, "")
			return err
		}
		return preferFrozen(ctx, func(frozen bool) error {
			q := &berthv1.BackupAllocRequest{AllocId: s.alloc.GetId(), Task: s.task, Consistent: frozen}
			return backupService{a: a}.backUp(ctx, q, func(*berthv1.StreamFrame) error { return nil })
		})
	})
	switch {
	case err == nil || ctx.Err() != nil:
	case s.kind == kindVolume:
		a.volumes.NoteBackupError(ctx, s.volume, err)
	default:
		a.latest.noteBackup(s.id, s.alloc, time.Time{}, nil, err)
	}
	return err
}

// yieldToDrain calls backUp, and cancels it once it has overlapped a drain of its node for drainWait. A volume
// cannot move during its backup, so a hung target would otherwise stall every maintenance.
func yieldToDrain(ctx context.Context, store *state.Store, node string, backUp func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		for since := time.Now(); ctx.Err() == nil; delay.Sleep(ctx, time.Minute) {
			if drain := store.View().Node(node).GetDrain(); drain == nil || drain.GetDoneTime() != nil {
				since = time.Now()
			} else if time.Since(since) >= drainWait {
				cancel(errDrain)
			}
		}
	}()
	defer func() { cancel(nil); <-watched }()
	err := backUp(ctx)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// preferFrozen backs up a frozen guest. The guest may have no agent, so a failure is followed by an attempt
// without the freeze, unless the target has caused it.
func preferFrozen(ctx context.Context, backUp func(frozen bool) error) error {
	err := backUp(true)
	if err == nil || ctx.Err() != nil || slices.Contains([]string{"target", "repository", "location", "credentials"}, problem.From(err).Field) {
		return err
	}
	return backUp(false)
}
