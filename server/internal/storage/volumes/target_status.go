package volumes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// The status of a backup target lists its repositories. The target itself records damage, by giving the
// repository a successor, so a node that finds damage needs no other way to report it.

// targetStatus returns a copy of what the cluster knows about a target's current location.
func targetStatus(view *state.View, name string) *berthv1.BackupTargetStatus {
	r, status := targetResource(view, name), &berthv1.BackupTargetStatus{}
	location := strings.TrimSuffix(storagekind.BackupTarget.Spec(r).GetLocation(), "/")
	if resource.Decode(r.GetStatus().GetDetails(), status) == nil && status.GetLocation() == location {
		return status
	}
	status = &berthv1.BackupTargetStatus{Location: location}
	if r.GetGeneration() != 1 { // the location may have changed
		return status
	}
	// An earlier release has recorded only the volumes' backups.
	for v := range view.Volumes("") {
		if v.GetState().GetLastBackup().GetCreateTime().AsTime().After(r.GetCreateTime().AsTime()) && lastTarget(view, v) == name && !hasRepository(status, v.GetNamespace()) {
			status.Repositories = append(status.Repositories, &berthv1.BackupRepository{Namespace: v.GetNamespace(), Name: v.GetNamespace()})
		}
	}
	return status
}

func hasRepository(status *berthv1.BackupTargetStatus, namespace string) bool {
	return slices.ContainsFunc(status.GetRepositories(), func(r *berthv1.BackupRepository) bool { return r.GetNamespace() == namespace && !r.GetMissing() })
}

// surveyTarget has a node list a target's repositories, and updates the status of the target and of the
// volumes whose backups are affected. edit, if not nil, changes the status further.
func (m *Manager) surveyTarget(ctx context.Context, name, nodeID string, edit func(*berthv1.BackupTargetStatus)) (*berthv1.BackupTargetStatus, error) {
	_, unlock, err := m.lock(ctx, name) // an older listing must not replace a newer one
	if err != nil {
		return nil, err
	}
	defer unlock()
	view := m.cfg.Store.View()
	r, before := targetResource(view, name), targetStatus(view, name)
	if r == nil {
		return nil, errNoTarget(name)
	}
	status := proto.CloneOf(before)
	found, listErr := m.listRepositories(ctx, view, name, nodeID)
	if errors.Is(listErr, errNoNode) { // nothing is known, so the status stays
		return nil, listErr
	} else if listErr == nil {
		status.Repositories = mergeRepositories(before.GetRepositories(), found, func(namespace string) bool { return view.Namespace(namespace) != nil })
	}
	if edit != nil {
		edit(status)
	}
	if err := m.flagVolumes(ctx, name, before, status); err != nil {
		return nil, err
	}
	if err := m.setTargetStatus(ctx, r, status, listErr); err != nil {
		return nil, err
	}
	return status, listErr
}

func (m *Manager) listRepositories(ctx context.Context, view *state.View, name, nodeID string) ([]*berthv1.BackupRepository, error) {
	access, err := m.adminAccess(view, "", name)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, repositoryTimeout, errTargetTimeout())
	defer cancel()
	result, err := m.sendToTarget(ctx, nodeID, targetOrder(berthv1.VolumeOrder_list_repositories, access, ""))
	return result.GetRepositories(), err
}

// mergeRepositories adds to the repositories that were found those that have disappeared while their
// namespace still exists.
func mergeRepositories(known, found []*berthv1.BackupRepository, exists func(namespace string) bool) []*berthv1.BackupRepository {
	all := slices.Clone(found)
	for _, r := range known {
		sameNamespace := func(other *berthv1.BackupRepository) bool { return other.GetNamespace() == r.GetNamespace() }
		if !r.GetDamaged() && exists(r.GetNamespace()) && !slices.ContainsFunc(all, sameNamespace) {
			all = append(all, &berthv1.BackupRepository{Namespace: r.GetNamespace(), Name: r.GetName(), Missing: true})
		}
	}
	return all
}

// faultOf returns what is wrong with a repository, or "".
func faultOf(r *berthv1.BackupRepository) string {
	switch {
	case r.GetDamaged():
		return "is damaged"
	case r.GetMissing():
		return "has disappeared"
	}
	return ""
}

// flagVolumes sets the backup error of the volumes whose newest backup is in a repository with a new fault.
func (m *Manager) flagVolumes(ctx context.Context, target string, before, after *berthv1.BackupTargetStatus) error {
	for _, r := range after.GetRepositories() {
		if faultOf(r) == "" || slices.ContainsFunc(before.GetRepositories(), func(old *berthv1.BackupRepository) bool { return proto.Equal(old, r) }) {
			continue
		}
		for v := range volumerules.Live(m.cfg.Store.View(), r.GetNamespace()) {
			if lastTarget(m.cfg.Store.View(), v) != target {
				continue
			}
			reason := fmt.Sprintf("the repository of its backups at target %s %s; create a new backup", target, faultOf(r))
			if err := m.set(ctx, v, func(next *berthv1.Volume) { next.State.BackupError = reason }); err != nil && !problem.Is(err, problem.NotFound) {
				return err
			}
		}
	}
	return nil
}

// targetFault returns why a target is not ready, or "". listErr is the error of its last listing.
func targetFault(status *berthv1.BackupTargetStatus, listErr error) string {
	var reasons []string
	// An unused target needs no node yet.
	if listErr != nil && len(status.GetRepositories()) > 0 && !problem.Is(listErr, problem.Unsupported) {
		reasons = append(reasons, reasonOf(listErr))
	}
	for _, r := range status.GetRepositories() {
		if r.GetDamaged() {
			reasons = append(reasons, fmt.Sprintf("repository %s is damaged; delete it once its backups are no longer needed", r.GetName()))
		} else if r.GetMissing() {
			reasons = append(reasons, fmt.Sprintf("repository %s has disappeared", r.GetName()))
		}
	}
	if len(reasons) == 0 && status.GetVerifyError() != "" {
		reasons = append(reasons, "the verification failed: "+status.GetVerifyError())
	}
	return string([]rune(fmt.Sprintf("%.1000s", strings.Join(reasons, "; ")))) // a log entry must be valid UTF-8
}

func (m *Manager) setTargetStatus(ctx context.Context, r *berthv1.Resource, status *berthv1.BackupTargetStatus, listErr error) error {
	reason := targetFault(status, listErr)
	next := &berthv1.ResourceStatus{ObservedGeneration: r.GetGeneration(), Ready: reason == "", Reason: reason}
	if r.GetStatus().GetDetails() != nil || !proto.Equal(status, &berthv1.BackupTargetStatus{Location: status.GetLocation()}) {
		next.Details = resource.Encode(status)
	}
	if proto.Equal(next, r.GetStatus()) || ctx.Err() != nil {
		return ctx.Err()
	}
	change := &berthv1.ResourceChanged{Ref: r.Ref(), Check: true, CheckRevision: r.GetSpecRevision(), Change: &berthv1.ResourceChanged_Status{Status: next}}
	err := controllers.Commit(ctx, m.cfg.Propose, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_ResourceChanged{ResourceChanged: change} })
	if err == nil && reason != "" && reason != r.GetStatus().GetReason() {
		m.cfg.Log.Warn("a backup target is not ready", slog.String("target", r.GetName()), slog.String("reason", reason))
	}
	return err
}

// StatusOutdated reports whether a target's status may have changed with an order on a namespace's backups.
// err is the order's error, or nil.
func StatusOutdated(view *state.View, target, namespace string, err error) bool {
	return err != nil || !targetResource(view, target).GetStatus().GetReady() || !hasRepository(targetStatus(view, target), namespace)
}

// isTargetFault reports whether an order has failed because of damage or a missing directory.
func isTargetFault(err error) bool {
	return err != nil && slices.Contains([]string{"repository", "location"}, problem.From(err).Field)
}

// noteOutcome updates a target's status after an order has found a fault, or has succeeded while the target
// is not ready. It returns the order's error, which may be nil.
func (m *Manager) noteOutcome(ctx context.Context, target string, err error) error {
	if r := targetResource(m.cfg.Store.View(), target); r != nil && (isTargetFault(err) || err == nil && !r.GetStatus().GetReady()) {
		_, _ = m.surveyTarget(ctx, target, "", nil) // the controller repeats it
	}
	return err
}

// lock locks a key. The result points to a time that the holder may use.
func (m *Manager) lock(ctx context.Context, key string) (_ *time.Time, unlock func(), err error) {
	stored, _ := m.repositories.LoadOrStore(key, &timedLock{held: make(chan struct{}, 1)})
	l, _ := stored.(*timedLock)
	select {
	case l.held <- struct{}{}:
		return &l.time, func() { <-l.held }, nil
	case <-ctx.Done():
		return nil, nil, context.Cause(ctx)
	}
}

// timedLock is a mutex whose wait can be cancelled, and the time that it guards.
type timedLock struct {
	held chan struct{}
	time time.Time
}
