package backup

import (
	"context"
	"errors"
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// labelDeleted marks the snapshot of a deleted backup that later ones build on. It is neither listed nor
// restorable, and is removed with the last of them.
const labelDeleted = "deleted"

func (s Snapshot) deleted() bool { return s.Labels[labelDeleted] != "" }

// Delete deletes the owner's backups that Stored has listed. No backup may run meanwhile, because it could build
// on one of them.
func (r *Repository) Delete(ctx context.Context, backups []*berthv1.StoredBackup) error {
	all, err := r.AllSnapshots(ctx, nil)
	if err != nil {
		return err
	}
	unneeded, needed := planDeletion(all, backups)
	done, err := r.Forget(ctx, unneeded...)
	for i := 0; i < len(needed) && done && err == nil; i++ {
		done, err = r.markDeleted(ctx, needed[i])
	}
	if err == nil && !done {
		return problem.New(problem.Conflict, "target", "the backup repository is in use").WithRemedy("try again when no backup, restore or verification is running")
	}
	return err
}

// markDeleted reports false if the repository is busy.
func (r *Repository) markDeleted(ctx context.Context, id string) (bool, error) {
	repository, err := r.repositoryOf(ctx, id)
	if err == nil {
		err = r.runLocked(ctx, pruneWait, command{repository: repository, args: []string{"tag", "--quiet", "--add", Labels{labelDeleted: "true"}.tags(), id}})
	}
	if errors.Is(err, errLocked) {
		return false, nil
	}
	return true, err
}

// planDeletion returns the snapshots that belong to backups alone, and those of theirs that other backups build on.
func planDeletion(all []Snapshot, backups []*berthv1.StoredBackup) (unneeded, needed []string) {
	deleted := deletedWith(all, backups)
	index, ancestors := linksOf(all), map[string]bool{}
	for _, s := range all {
		if !deleted[s.ID] {
			for _, ancestor := range index.chain(s) {
				ancestors[ancestor.ID] = true
			}
		}
	}
	for _, s := range all {
		switch {
		case !deleted[s.ID]:
		case !ancestors[s.ID]:
			unneeded = append(unneeded, s.ID)
		case !s.deleted():
			needed = append(needed, s.ID)
		}
	}
	return unneeded, needed
}

// deletedWith returns the snapshots of backups, those of backups that were deleted earlier, and the parts of their
// VMs that no remaining manifest names.
func deletedWith(all []Snapshot, backups []*berthv1.StoredBackup) map[string]bool {
	type vm struct{ name, id string }
	deleted, affected, unreadable, named := map[string]bool{}, map[vm]bool{}, map[string]bool{}, map[string]bool{}
	for _, s := range all {
		stored, manifest := s.stored(), &berthv1.Backup{}
		selected := stored != nil && slices.ContainsFunc(backups, func(b *berthv1.StoredBackup) bool {
			return b.GetId() == stored.GetId() && b.GetSourceId() == stored.GetSourceId() && b.GetKind() == stored.GetKind() && b.GetName() == stored.GetName()
		})
		deleted[s.ID] = !s.Foreign && (selected || s.deleted())
		switch text := s.Labels[LabelManifest]; {
		case text == "":
		case deleted[s.ID]:
			affected[vm{s.Labels[LabelVM], stored.GetSourceId()}] = true
		case lenientJSON.Unmarshal([]byte(text), manifest) != nil:
			unreadable[s.Labels[LabelVM]] = true // its parts are unknown
		}
		for _, f := range manifest.Files() {
			named[f.GetLink()] = true
		}
	}
	for _, s := range all {
		name := s.Labels[LabelVM]
		if s.Labels[labelPartOf] != "" && !s.Foreign && affected[vm{name, s.Labels[labelVMID]}] && !unreadable[name] && !named[s.Labels[labelLink]] {
			deleted[s.ID] = true
		}
	}
	return deleted
}
