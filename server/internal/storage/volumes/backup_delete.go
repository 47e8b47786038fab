package volumes

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// deleteWait limits how long a deletion waits for the backups in progress. Later ones wait with it.
const deleteWait = 30 * time.Second

// repositoryKey identifies a namespace's repositories at a target.
type repositoryKey struct{ target, namespace string }

// DeleteBackups deletes backups of the volume or VM with an ID. It returns them, and the remaining ones of that source.
func (m *Manager) DeleteBackups(ctx context.Context, namespace, target, sourceID string, ids []string) (deleted, remaining []*berthv1.StoredBackup, err error) {
	key := repositoryKey{cmp.Or(target, defaultTarget), namespace}
	access, err := m.BackupAccess(m.cfg.Store.View(), namespace, key.target)
	if err != nil {
		return nil, nil, err
	}
	waiting, cancel := context.WithTimeout(ctx, deleteWait)
	defer cancel()
	running := m.turnsOf(access, namespace).running
	if running.Acquire(waiting, allTurns) != nil {
		return nil, nil, problem.New(problem.Conflict, "target", "a backup of namespace %q to target %s is running", namespace, key.target).WithRemedy("try again when it has finished")
	}
	defer running.Release(allTurns)
	m.deletingBackups.Store(key, true) // before the check, so that a later restore waits
	defer m.deletingBackups.Delete(key)
	if err := checkNoRestore(m.cfg.Store.View(), key); err != nil {
		return nil, nil, err
	}
	all, err := m.storedIn(ctx, key.target, namespace)
	if err != nil {
		return nil, nil, err
	}
	if deleted, remaining, err = selectToDelete(all, sourceID, ids); err != nil {
		return nil, nil, err
	}
	order := targetOrder(berthv1.VolumeOrder_delete_stored, access, namespace)
	order.StoredBackups = deleted
	if _, err := m.sendToTarget(ctx, "", order); err != nil {
		return nil, nil, err
	}
	return deleted, remaining, m.replaceLastBackup(ctx, key, deleted, remaining)
}

// selectToDelete divides the backups that a source has in its namespace. It fails unless each ID selects one.
func selectToDelete(all []*berthv1.StoredBackup, sourceID string, ids []string) (selected, remaining []*berthv1.StoredBackup, _ error) {
	if len(ids) == 0 {
		return nil, nil, problem.New(problem.Invalid, "ids", "no backup is selected").WithRemedy("see %s", problem.Command("berth backup list"))
	}
	matches := map[string]int{}
	for _, b := range all {
		switch {
		case b.GetForeign() || b.GetSourceId() != sourceID:
		case slices.Contains(ids, b.GetId()):
			selected = append(selected, b)
			matches[b.GetId()]++
		default:
			remaining = append(remaining, b)
		}
	}
	for _, id := range ids {
		if matches[id] == 0 {
			return nil, nil, problem.New(problem.NotFound, "ids", "the volume or VM with the ID %.80q has no backup %.80q at this target", sourceID, id).
				WithRemedy("see %s; the disks in a VM's backup are deleted with that backup", problem.Command("berth backup list"))
		} else if matches[id] > 1 {
			return nil, nil, problem.New(problem.Conflict, "ids", "%d backups have the ID %.80q", matches[id], id).WithRemedy("ask an operator to delete it with restic")
		}
	}
	return selected, remaining, nil
}

// repositoryOfRestore returns the repository that an unfinished restore of a volume reads, or the zero value.
func repositoryOfRestore(view *state.View, v *berthv1.Volume) repositoryKey {
	if v.GetStatus() == berthv1.Volume_creating && v.GetSpec().GetRestore() != "" {
		return repositoryKey{targetOf(view, v.GetNamespace(), v.GetSpec()), v.GetNamespace()}
	}
	source := v.GetState().GetOperation().GetVm().GetRestore()
	namespace, _, _ := strings.Cut(source.GetMachine(), "/")
	return repositoryKey{source.GetTarget(), namespace}
}

// checkNoRestore refuses to change a repository that a restore reads. It might never finish without its backup.
func checkNoRestore(view *state.View, key repositoryKey) error {
	for v := range view.Volumes("") {
		if repositoryOfRestore(view, v) != key {
			continue
		}
		subject := "a volume of another namespace"
		if v.GetNamespace() == key.namespace {
			subject = "volume " + v.GetName()
		}
		return problem.New(problem.Conflict, "target", "%s is being restored from target %s", subject, key.target).WithRemedy("wait for the restore, or cancel it")
	}
	return nil
}

// replaceLastBackup keeps a volume's record from naming a deleted backup as its newest.
func (m *Manager) replaceLastBackup(ctx context.Context, key repositoryKey, deleted, remaining []*berthv1.StoredBackup) error {
	for v := range volumerules.Live(m.cfg.Store.View(), key.namespace) {
		last := v.GetState().GetLastBackup().GetId()
		if v.GetState().GetId() != deleted[0].GetSourceId() || !slices.ContainsFunc(deleted, func(b *berthv1.StoredBackup) bool { return b.GetId() == last }) {
			continue
		}
		return m.set(ctx, v, func(next *berthv1.Volume) {
			if next.State.LastBackup = nil; len(remaining) > 0 {
				b := remaining[len(remaining)-1]
				next.State.LastBackup = &berthv1.VolumeBackup{Id: b.GetId(), Volume: b.GetName(), CreateTime: b.GetCreateTime(), SizeMib: b.GetSizeMib(), Content: next.GetSpec().GetContent()}
			}
		})
	}
	return nil
}
