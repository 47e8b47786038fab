package clusterbackup

import (
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/jobspec/cron"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/image/imagestore"
)

const (
	// A check reads the whole repository. It follows every backup up to alwaysCheck bytes, and
	// otherwise the first one after checkInterval.
	alwaysCheck   = 1 << 30
	checkInterval = 7 * 24 * time.Hour
	// incompleteRetry is how often the images that a backup lacks are looked for again.
	incompleteRetry = time.Minute
)

// ParseSchedule returns the schedule of a policy.
func ParseSchedule(p *berthv1.ClusterBackupPolicy) (*cron.Schedule, error) {
	schedule, err := cron.Parse([]string{p.GetSchedule()}, "UTC")
	if err != nil {
		return nil, problem.New(problem.Invalid, "schedule", "%w", err).WithRemedy(`use a cron expression such as "0 3 * * *"`)
	}
	return schedule, nil
}

func (s *Service) apply(ctx context.Context, _ *berthv1.Resource, _ *berthv1.ClusterBackupPolicy, status *berthv1.ResourceStatus) (again time.Duration, err error) {
	details, err := s.sync(ctx, false)
	if err != nil {
		return 0, err
	}
	status.Details = resource.Encode(details)
	if due := details.GetDueTime(); due != nil {
		again = max(time.Until(due.AsTime()), time.Second)
	}
	if last := details.GetLastBackup(); last.GetMissingImageFiles() > 0 {
		status.Ready, again = false, min(again, incompleteRetry)
		status.Reason = fmt.Sprintf("backup %s lacks image files that no server has (%d); see berth operator upgrade check", last.GetId(), last.GetMissingImageFiles())
	}
	return again, nil
}

// sync creates a backup if one is due or forced, and returns the resulting status.
func (s *Service) sync(ctx context.Context, force bool) (*berthv1.ClusterBackupStatus, error) {
	select {
	case s.busy <- struct{}{}:
		defer func() { <-s.busy }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	view := s.Store.View()
	t, err := s.open(view)
	if err != nil {
		return nil, err
	}
	r, stored := storagekind.ClusterBackupOf(view)
	if s.specRevision != r.GetSpecRevision() || s.status.GetLocation() != t.spec.GetLocation() {
		if s.status, s.specRevision = stored, r.GetSpecRevision(); stored.GetLocation() != t.spec.GetLocation() {
			s.status = &berthv1.ClusterBackupStatus{Location: t.spec.GetLocation()}
		}
	}
	if t.replaces != "" {
		err = t.ReplacePassphrase(ctx, t.replaces)
	}
	if err == nil {
		err = s.advance(ctx, view, t, s.status, force || t.replaces != "")
	}
	if err == nil && t.replaces != "" {
		err = s.markGenerated(ctx, itemReplaced)
	}
	if err != nil {
		return nil, err
	}
	return proto.CloneOf(s.status), nil
}

// advance does the work that is due, and updates status. A backup becomes its LastBackup only after the
// check and the retention, so that a later call repeats those if they have failed.
func (s *Service) advance(ctx context.Context, view *state.View, t *target, status *berthv1.ClusterBackupStatus, force bool) error {
	schedule, err := ParseSchedule(t.policy)
	if err != nil {
		return err
	}
	own, err := t.backupsOf(ctx, view.ClusterID())
	if err != nil {
		return err
	}
	if len(own) == 0 && (status.GetLastBackup() != nil || t.lostRepositories(view)) {
		return problem.New(problem.Unavailable, "target", "%s lacks its earlier backups on this server: it is not mounted, or they were deleted", status.GetLocation()).
			WithRemedy("mount it; to start again without them, delete the cluster_backup resource and apply it again")
	}
	var last *berthv1.ClusterBackup
	if lost := func() int { return len(s.Images.Lost(ctx, imagestore.Referenced(view))) }; force || s.failed || isDue(own, schedule, time.Now(), lost) {
		last, err = s.create(ctx, t)
		if s.failed = err != nil; err == nil {
			last, err = s.checkAndExpire(ctx, t, last, status)
		}
	} else if last = own[len(own)-1]; last.GetId() != status.GetLastBackup().GetId() && last.GetRevision() >= status.GetLastBackup().GetRevision() {
		last, err = s.checkAndExpire(ctx, t, last, status) // with a lower revision, it is last only because the clock has gone back
	}
	if err != nil {
		return err
	}
	status.LastBackup, status.DueTime = last, nil
	if due := schedule.Next(last.GetTime().AsTime()); !due.IsZero() {
		status.DueTime = timestamppb.New(due)
	}
	return nil
}

// backupsOf returns the backups of one cluster, oldest first.
func (t *target) backupsOf(ctx context.Context, clusterID string) ([]*berthv1.ClusterBackup, error) {
	all, err := t.List(ctx)
	return slices.DeleteFunc(all, func(b *berthv1.ClusterBackup) bool { return b.GetClusterId() != clusterID }), err
}

// lostRepositories reports whether the target is an empty directory, although nodes have stored backups in it.
func (t *target) lostRepositories(view *state.View) bool {
	status := resource.Details(view.Resource(storagekind.BackupTarget.Ref("", t.policy.GetTarget())), &berthv1.BackupTargetStatus{})
	entries, err := os.ReadDir(t.spec.GetLocation())
	return err == nil && len(entries) == 0 && status.GetLocation() == t.spec.GetLocation() && len(status.GetRepositories()) > 0
}

// isDue reports whether a cluster with these backups needs another. lost counts the image files that
// no server has.
func isDue(own []*berthv1.ClusterBackup, schedule *cron.Schedule, now time.Time, lost func() int) bool {
	if len(own) == 0 {
		return true
	}
	last := own[len(own)-1]
	next := schedule.Next(last.GetTime().AsTime())
	return last.GetDamaged() || !next.IsZero() && !now.Before(next) || last.GetMissingImageFiles() > 0 && lost() == 0
}

// checkAndExpire checks a new backup if that is due, and applies the retention. It returns the backup as
// listed, or its replacement after damage, and sets the VerifyTime of status.
func (s *Service) checkAndExpire(ctx context.Context, t *target, b *berthv1.ClusterBackup, status *berthv1.ClusterBackupStatus) (*berthv1.ClusterBackup, error) {
	if t.spec.GetVerify() != "never" && (b.GetSize() <= alwaysCheck || time.Since(status.GetVerifyTime().AsTime()) >= checkInterval) {
		damaged, err := t.Check(ctx)
		if damaged {
			s.Log.Error("the repository of the cluster backups is damaged; backing up to a new one", "location", t.spec.GetLocation())
			b, err = s.create(ctx, t)
		}
		if err != nil {
			return nil, err
		}
		status.VerifyTime = timestamppb.Now()
	}
	own, err := t.backupsOf(ctx, b.GetClusterId())
	if err != nil {
		return nil, err
	}
	// The new backup is not the last by time if the clock has gone back.
	i := slices.IndexFunc(own, func(other *berthv1.ClusterBackup) bool { return other.GetId() == b.GetId() })
	if i < 0 {
		return nil, problem.New(problem.Unavailable, "target", "the new backup %s is not listed at %s", b.GetId(), t.spec.GetLocation())
	}
	own = own[:i+1]
	if err := t.Delete(ctx, expired(own, int(t.policy.GetKeep()))); err != nil {
		return nil, fmt.Errorf("backup %s succeeded, but deleting older ones failed: %w", b.GetId(), err)
	}
	return own[i], nil
}

// expired returns the backups that precede the newest keep complete ones. An incomplete backup does not
// count, because an earlier one may have the only copy of an image.
func expired(own []*berthv1.ClusterBackup, keep int) []*berthv1.ClusterBackup {
	for i, b := range slices.Backward(own) {
		if !b.GetDamaged() && b.GetMissingImageFiles() == 0 {
			if keep--; keep == 0 {
				return own[:i]
			}
		}
	}
	return nil
}
