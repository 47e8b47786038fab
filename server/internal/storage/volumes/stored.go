package volumes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// listWorkers limits the repositories that one call reads concurrently.
const listWorkers = 4

// StoredQuery selects backups at targets.
type StoredQuery struct {
	// Target and Namespace are empty for all.
	Target, Namespace string
	// MayRead reports whether the caller may see a namespace's backups.
	MayRead func(namespace string) bool
	// Admin is set if the caller may know about the backups of other clusters and of deleted namespaces. They
	// are not listed for one existing namespace.
	Admin bool
	// Cluster, if not nil, lists the cluster backups at a target.
	Cluster func(ctx context.Context, target string) ([]*berthv1.StoredBackup, error)
}

// Stored lists the backups at targets. It fails only if it has nothing to show, and otherwise warns.
func (m *Manager) Stored(ctx context.Context, q StoredQuery) (*berthv1.ListStoredBackupsResponse, error) {
	view, response := m.cfg.Store.View(), &berthv1.ListStoredBackupsResponse{}
	if q.Target != "" && targetResource(view, q.Target) == nil {
		return nil, errNoTarget(q.Target)
	}
	var failures []error
	for r := range view.Resources(storagekind.BackupTarget.Name, "") {
		if q.Target != "" && q.Target != r.GetName() {
			continue
		}
		all, errs := m.storedAt(ctx, r, q)
		if q.Cluster != nil {
			ofCluster, err := q.Cluster(ctx, r.GetName())
			all, errs = append(all, ofCluster...), append(errs, err)
		}
		response.Backups = append(response.Backups, all...)
		for _, err := range errs {
			if err != nil {
				failures = append(failures, err)
				response.Warnings = append(response.Warnings, fmt.Sprintf("the list is incomplete: target %s: %s", r.GetName(), reasonOf(err)))
			}
		}
	}
	if view.Namespace(q.Namespace) != nil || !q.Admin {
		listed := len(response.GetBackups())
		response.Backups = slices.DeleteFunc(response.Backups, (*berthv1.StoredBackup).GetForeign)
		if hidden := listed - len(response.GetBackups()); hidden > 0 && q.Admin {
			response.Warnings = append(response.Warnings, fmt.Sprintf("backups of other clusters or earlier namespaces with this name are not shown (%d); see berth backup list -A", hidden))
		}
	}
	if len(failures) > 0 && len(response.GetBackups()) == 0 {
		return nil, failures[0]
	}
	slices.SortStableFunc(response.Backups, func(a, b *berthv1.StoredBackup) int { // each repository's list is sorted by time
		return cmp.Or(cmp.Compare(a.GetTarget(), b.GetTarget()), cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetKind(), b.GetKind()), cmp.Compare(a.GetName(), b.GetName()))
	})
	return response, nil
}

func (m *Manager) storedAt(ctx context.Context, target *berthv1.Resource, q StoredQuery) ([]*berthv1.StoredBackup, []error) {
	namespaces, err := m.namespacesAt(ctx, target, q)
	if err != nil {
		return nil, []error{err}
	}
	lists, errs := make([][]*berthv1.StoredBackup, len(namespaces)), make([]error, len(namespaces))
	var g errgroup.Group
	g.SetLimit(listWorkers)
	for i, namespace := range namespaces {
		g.Go(func() error {
			lists[i], errs[i] = m.storedIn(ctx, target.GetName(), namespace)
			return nil
		})
	}
	_ = g.Wait() // the errors are in errs
	status := targetStatus(m.cfg.Store.View(), target.GetName())
	if !target.GetStatus().GetReady() || slices.ContainsFunc(errs, isTargetFault) || slices.ContainsFunc(slices.Concat(lists...), func(b *berthv1.StoredBackup) bool {
		return !hasRepository(status, b.GetNamespace()) || b.GetDamaged()
	}) {
		_, _ = m.surveyTarget(ctx, target.GetName(), "", nil) // the controller repeats it
	}
	return slices.Concat(lists...), errs
}

// namespacesAt returns the namespaces whose repositories at a target a query selects.
func (m *Manager) namespacesAt(ctx context.Context, target *berthv1.Resource, q StoredQuery) (selected []string, err error) {
	view, allowed := m.cfg.Store.View(), storagekind.BackupTarget.Spec(target).GetNamespaces()
	visible := func(namespace string) bool {
		return q.Admin || view.Namespace(namespace) != nil && q.MayRead(namespace) && (len(allowed) == 0 || slices.Contains(allowed, namespace))
	}
	if q.Namespace != "" && q.Target != "" && !visible(q.Namespace) {
		_, _, err = m.Target(view, q.Namespace, q.Target)
		return nil, err
	}
	candidates := []string{q.Namespace}
	if q.Namespace == "" {
		if len(allowed) > 0 && !slices.ContainsFunc(allowed, visible) {
			return nil, nil
		}
		repositories, err := m.listRepositories(ctx, view, target.GetName(), "")
		if err != nil && !q.Admin { // the remedy may name another namespace
			err = problem.New(problem.KindOf(err), "target", "%s", problem.From(err).Reason)
		}
		if candidates = nil; err != nil {
			return nil, err
		}
		for _, r := range repositories {
			candidates = append(candidates, r.GetNamespace())
		}
	}
	return slices.DeleteFunc(slices.Compact(candidates), func(namespace string) bool { return !visible(namespace) }), nil
}

// storedIn lists the backups of all owners in a namespace's repositories, oldest first.
func (m *Manager) storedIn(ctx context.Context, target, namespace string) ([]*berthv1.StoredBackup, error) {
	access, err := m.adminAccess(m.cfg.Store.View(), namespace, target)
	if err != nil {
		return nil, err
	}
	result, err := m.sendToTarget(ctx, "", targetOrder(berthv1.VolumeOrder_list_stored, access, namespace))
	return result.GetStored(), err
}

// AdoptBackups transfers the backups of a namesake to a namespace, and returns them. owner may abbreviate both of its
// IDs or omit the second, and may be empty if there is only one namesake.
func (m *Manager) AdoptBackups(ctx context.Context, namespace, target, owner string) ([]*berthv1.StoredBackup, error) {
	target = cmp.Or(target, defaultTarget)
	access, err := m.BackupAccess(m.cfg.Store.View(), namespace, target)
	if err != nil {
		return nil, err
	}
	all, err := m.storedIn(ctx, target, namespace)
	if err != nil {
		return nil, err
	}
	all = slices.DeleteFunc(all, func(b *berthv1.StoredBackup) bool { return !b.GetForeign() || !matchesOwner(b.GetOwner(), owner) })
	switch owners := ownersOf(all); {
	case len(owners) == 0:
		return nil, problem.New(problem.NotFound, "owner", "%s", strings.TrimSpace(fmt.Sprintf("target %s has no backups to adopt in namespace %q %.80s", target, namespace, ofOwner(owner)))).
			WithRemedy("see berth backup list -A")
	case len(owners) > 1:
		return nil, problem.New(problem.Conflict, "owner", "namespace %q has had %d namesakes with backups: %s", namespace, len(owners), strings.Join(owners, ", ")).
			WithRemedy("name the owner; berth backup list -A shows their backups")
	}
	order := targetOrder(berthv1.VolumeOrder_adopt_backups, access, namespace)
	order.Name = all[0].GetOwner()
	if _, err := m.sendToTarget(ctx, "", order); err != nil {
		return nil, err
	}
	for _, b := range all {
		b.Foreign = false
	}
	return all, nil
}

// DeleteScratchBackups has a node delete the backups that cluster checks have made at a target.
func (m *Manager) DeleteScratchBackups(ctx context.Context, nodeID, namespace, target string) error {
	view := m.cfg.Store.View()
	if !view.Namespace(namespace).GetScratch() {
		return problem.New(problem.Invalid, "namespace", "namespace %q does not belong to a cluster check", namespace)
	}
	access, err := m.BackupAccess(view, namespace, target)
	if err != nil || !hasRepository(targetStatus(view, target), namespace) {
		return err
	}
	_, err = m.sendToTarget(ctx, nodeID, targetOrder(berthv1.VolumeOrder_delete_backups, access, namespace))
	return err
}

func ofOwner(owner string) string {
	if owner == "" {
		return ""
	}
	return "of owner " + owner
}

func matchesOwner(owner, pattern string) bool {
	cluster, namespace, _ := strings.Cut(owner, "/")
	clusterPrefix, namespacePrefix, _ := strings.Cut(pattern, "/")
	return strings.HasPrefix(cluster, clusterPrefix) && strings.HasPrefix(namespace, namespacePrefix)
}

// ownersOf returns the abbreviated owners of backups, in the order of their first.
func ownersOf(all []*berthv1.StoredBackup) (owners []string) {
	seen := map[string]bool{}
	for _, b := range all {
		if !seen[b.GetOwner()] {
			seen[b.GetOwner()], owners = true, append(owners, shortOwner(b.GetOwner()))
		}
	}
	return owners
}
