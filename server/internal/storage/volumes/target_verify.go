package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const (
	// verifyInterval is the time between the verifications of a target without a schedule.
	verifyInterval = 7 * 24 * time.Hour
	// surveyInterval is the time between the listings of a target's repositories, and between the attempts
	// of a verification.
	surveyInterval = time.Hour
	// surveyRetry is the delay after a failed listing.
	surveyRetry = time.Minute
)

// verifyDue returns when a target's next verification is due, or the zero time.
func verifyDue(r *berthv1.Resource, status *berthv1.BackupTargetStatus) time.Time {
	last := cmp.Or(status.GetVerifyTime(), r.GetCreateTime())
	if schedule := storagekind.BackupTarget.Spec(r).GetVerify(); schedule != "" {
		return nextRun(schedule, last) // zero for "never"
	}
	return last.AsTime().Add(verifyInterval)
}

// reconcileTarget keeps a target's status current, and verifies the target when that is due.
func (m *Manager) reconcileTarget(ctx context.Context, key controller.Key) (time.Duration, error) {
	view := m.cfg.Store.View()
	r, status := targetResource(view, key.Name), targetStatus(view, key.Name)
	if r == nil {
		return 0, nil
	}
	var err error
	switch due := verifyDue(r, status); {
	case !due.IsZero() && time.Until(due) <= 0:
		status, err = m.verifyTarget(ctx, key.Name, due)
	case len(status.GetRepositories()) > 0 || !strings.HasPrefix(status.GetLocation(), "s3:"): // an unused bucket is left alone
		status, err = m.surveyTarget(ctx, key.Name, "", nil)
	}
	if err != nil { // the status shows it
		return surveyRetry, ctx.Err()
	}
	if wait := time.Until(verifyDue(r, status)); wait > 0 {
		return min(wait, surveyInterval), nil
	} else if status.GetVerifyError() == "" && !verifyDue(r, status).IsZero() {
		return recheck, nil
	}
	return surveyInterval, nil
}

// VerifyTarget reads and checks all data at a backup target. It returns an error if the target is not ready
// afterwards.
func (m *Manager) VerifyTarget(ctx context.Context, name string) (*berthv1.BackupTargetStatus, error) {
	name = cmp.Or(name, defaultTarget)
	status, err := m.verifyTarget(ctx, name, time.Now())
	if reason := targetFault(status, nil); err == nil && reason != "" {
		err = problem.New(problem.Unavailable, "target", "backup target %s: %s", name, reason).WithRemedy("see berth backup list -target %s", name)
	}
	return status, err
}

// verifyTarget checks the repositories that have not been checked since a time. A repeated attempt therefore
// reads only those that have failed.
func (m *Manager) verifyTarget(ctx context.Context, name string, since time.Time) (*berthv1.BackupTargetStatus, error) {
	status, err := m.surveyTarget(ctx, name, "", nil)
	if err != nil {
		return nil, err
	}
	var failures []error
	for _, r := range status.GetRepositories() {
		if faultOf(r) == "" {
			failures = append(failures, m.verifyRepository(ctx, name, status.GetLocation(), r, since))
		}
	}
	return m.surveyTarget(ctx, name, "", func(next *berthv1.BackupTargetStatus) {
		if err := errors.Join(failures...); err != nil {
			next.VerifyError = string([]rune(fmt.Sprintf("%.600s", strings.ReplaceAll(err.Error(), "\n", "; "))))
		} else if next.GetLocation() == status.GetLocation() {
			next.VerifyError, next.VerifyTime = "", timestamppb.New(time.Now().Truncate(time.Second))
		}
	})
}

// verifyRepository returns nil if the check has reached a result, which may be damage.
func (m *Manager) verifyRepository(ctx context.Context, target, location string, r *berthv1.BackupRepository, since time.Time) error {
	checked, unlock, err := m.lock(ctx, "verify "+location+"/"+r.GetName())
	if err != nil {
		return err
	}
	defer unlock()
	if checked.After(since) {
		return nil
	}
	view := m.cfg.Store.View()
	access, err := m.adminAccess(view, r.GetNamespace(), target)
	if err != nil {
		return err
	}
	attempt, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()
	_, err = m.sendToTarget(attempt, "", targetOrder(berthv1.VolumeOrder_verify_repository, access, r.GetNamespace()))
	if err == nil {
		err = m.flagLostBackups(attempt, target, r.GetNamespace())
	}
	switch {
	case err == nil:
	case problem.Is(err, problem.Denied) && view.Namespace(r.GetNamespace()) == nil: // it has another password
	case problem.From(err).Field == "repository":
		_ = m.noteOutcome(ctx, target, err) // the other repositories may take hours
	default:
		return fmt.Errorf("repository %s: %s", r.GetName(), reasonOf(err))
	}
	*checked = time.Now()
	return nil
}

// flagLostBackups sets the backup error of the volumes whose newest backup is no longer at their target.
func (m *Manager) flagLostBackups(ctx context.Context, target, namespace string) error {
	view := m.cfg.Store.View() // before the listing, which then includes its backups
	stored, err := m.storedIn(ctx, target, namespace)
	if err != nil {
		return err
	}
	present := map[string]bool{}
	for _, b := range stored {
		present[b.GetId()] = true
	}
	for v := range volumerules.Live(view, namespace) {
		last := v.GetState().GetLastBackup()
		if lastTarget(view, v) != target || present[last.GetId()] {
			continue
		}
		err := m.set(ctx, v, func(next *berthv1.Volume) {
			if next.GetState().GetLastBackup().GetId() == last.GetId() {
				next.State.BackupError = fmt.Sprintf("its newest backup, %s, is missing at target %s; create a new backup", last.GetId(), target)
			}
		})
		if err != nil && !problem.Is(err, problem.NotFound) {
			return err
		}
	}
	return nil
}
