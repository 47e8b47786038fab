package packs

import (
	"context"
	"strings"

	"github.com/berthd/berth/internal/packs/packkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// fetchArchive restores another installation's archive if only a backup target has it. A job that claims a
// missing volume is invalid, so this precedes the plan.
func (d *deployment) fetchArchive(ctx context.Context, store *berthv1.PackStore) (err error) {
	if from := store.GetRestoreFrom(); store.GetArchive() == "" || from == "" || from == d.name {
		return nil
	}
	if d.result, err = d.render(ctx, d.pack, d.input); err != nil {
		return err
	}
	if err := d.planData(ctx); err != nil || d.q.GetDryRun() {
		return err
	}
	if len(d.data.restores) > 0 {
		d.fetched = d.data.restores[0].GetName()
	}
	return d.restoreVolumes(ctx)
}

// discardArchive deletes the volume that fetchArchive has created for an operation that did not start.
func (d *deployment) discardArchive(ctx context.Context) {
	if d.fetched == "" {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), saveTimeout)
	defer cancel()
	_, err := d.api.Volumes.DeleteVolume(ctx, &berthv1.DeleteVolumeRequest{Namespace: d.namespace, Name: d.fetched, Purge: true})
	if err != nil && !problem.Is(err, problem.NotFound) {
		d.report("warning", "volume/"+d.fetched, "cannot delete this copy of a backup: "+problem.From(err).Reason)
	}
}

// noteArchive records the archive that this operation has fetched.
func (d *deployment) noteArchive(ctx context.Context, state *storeState, source string) error {
	if d.fetched == "" {
		return nil
	}
	v, err := d.api.Volumes.GetVolume(ctx, &berthv1.GetVolumeRequest{Namespace: d.namespace, Name: d.fetched})
	state.Fetched = strings.Join([]string{source, d.fetched, v.GetState().GetId()}, ",")
	return err
}

// releaseObsoleteArchive releases the fetched archive if the revision changes restore_from.
func (d *deployment) releaseObsoleteArchive(ctx context.Context) {
	if d.data == nil || d.data.stored.Fetched == "" {
		return
	}
	from := d.result.Manifest().GetStore().GetRestoreFrom()
	if before := d.deployed(ctx); before == nil || before.Manifest().GetStore().GetRestoreFrom() != from {
		d.releaseArchive(ctx, d.data.stored, from, d.q.GetDryRun())
	}
}

// releaseArchive deletes a fetched archive, unless restoreFrom still selects it or an installation with the source's name has taken it over.
func (s *session) releaseArchive(ctx context.Context, state storeState, restoreFrom string, dryRun bool) {
	fetched := splitList(state.Fetched)
	if len(fetched) != 3 {
		return
	}
	source, name, id := fetched[0], fetched[1], fetched[2]
	if source == restoreFrom || s.cfg.Store.View().Resource(packkind.Pack.Ref(s.namespace, source)) != nil {
		return
	}
	if v, err := s.api.Volumes.GetVolume(ctx, &berthv1.GetVolumeRequest{Namespace: s.namespace, Name: name}); err != nil || v.GetState().GetId() != id {
		return
	}
	if dryRun {
		s.report("plan", "volume/"+name, "deleted")
	} else if _, err := s.api.Volumes.DeleteVolume(ctx, &berthv1.DeleteVolumeRequest{Namespace: s.namespace, Name: name}); err != nil {
		s.report("keep", "volume/"+name, "kept: "+problem.From(err).Reason)
	} else {
		s.report("delete", "volume/"+name, "deleted")
	}
}

// checkArchive refuses a restore_backup that has no effect, because the members would read an existing archive.
func (d *deployment) checkArchive(ctx context.Context, store *berthv1.PackStore, name string) error {
	if store.GetArchive() == "" || store.GetRestoreBackup() == "" {
		return nil
	}
	v, err := d.api.Volumes.GetVolume(ctx, &berthv1.GetVolumeRequest{Namespace: d.namespace, Name: name})
	if err != nil || strings.Contains(v.GetSpec().GetRestore(), "@"+store.GetRestoreBackup()) {
		return err
	}
	return problem.New(problem.Conflict, "values.restore_backup", "volume %q exists, and is not from that backup", name).
		WithRemedy("unset restore_backup to restore from the volume, or first rename it")
}
