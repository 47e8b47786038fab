package packs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/apply"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/backuprules"
)

// maxReplicas bounds the search for the backups of replicated members.
const maxReplicas = 7

// volumeBlock returns the settings of the volume INSTALLATION-SUFFIX, or nil if no volume block declares it.
func (d *deployment) volumeBlock(suffix string) *berthv1.VolumeSpec {
	for _, v := range declaredVolumes(d.namespace, d.result.Documents) {
		if m := v.block; m != nil && v.Name == d.name+"-"+suffix {
			return &berthv1.VolumeSpec{
				Pool: m.GetPool(), SizeMib: m.GetSizeMib(), Owner: m.GetOwner(), Mode: m.GetMode(), Thick: m.GetThick(), Encrypted: m.GetEncrypted(), Backup: m.GetBackup(),
			}
		}
	}
	return nil
}

// storeVolume returns the name of a volume in any installation of the pack. An archive need not be a per_instance volume.
func (d *deployment) storeVolume(installation, suffix string, index uint32) string {
	if d.volumeBlock(suffix) != nil {
		return installation + "-" + suffix
	}
	return fmt.Sprintf("%s-%s-%d", installation, suffix, index)
}

func restored(q *berthv1.CreateVolumeRequest) string {
	return "restored from " + q.GetSpec().GetRestore()
}

func (s *session) hasVolume(ctx context.Context, name string) (bool, error) {
	_, err := s.member(ctx, apply.ID{Kind: "volume", Namespace: s.namespace, Name: name}.Key())
	if problem.Is(err, problem.NotFound) {
		return false, nil
	}
	return err == nil, err
}

// planRestores returns the volumes that a restore has yet to create from a backup target.
func (d *deployment) planRestores(ctx context.Context, store *berthv1.PackStore) (all []*berthv1.CreateVolumeRequest, _ error) {
	owner, suffix := d.name, store.GetVolume()
	if store.GetArchive() != "" {
		owner, suffix = store.GetRestoreFrom(), store.GetArchive()
	}
	declared, count := d.result.InstanceVolume(d.name + "-" + suffix)
	if declared = cmp.Or(declared, d.volumeBlock(suffix)); !store.GetPartitioned() {
		count = 1
	} else if count > 1 && store.GetRestoreBackup() != "" {
		return nil, problem.New(problem.Invalid, "values.restore_backup", "each member needs its own backup, so one ID cannot select them")
	}
	used := d.usedVolumes(ctx, store.GetRestoreFrom())
	for i := range count {
		q := &berthv1.CreateVolumeRequest{Namespace: d.namespace, Name: d.storeVolume(owner, suffix, i), Spec: proto.CloneOf(cmp.Or(declared, &berthv1.VolumeSpec{}))}
		if found, err := d.hasVolume(ctx, q.GetName()); err != nil {
			return nil, err
		} else if found {
			if err := d.checkArchive(ctx, store, q.GetName()); err != nil {
				return nil, err
			}
			continue
		}
		backups, err := d.backupsFor(ctx, store, suffix, i, declared.GetBackup())
		b := selectBackup(backups, store.GetRestoreBackup(), used)
		if b == nil {
			return nil, errNoBackup(store, d.storeVolume(store.GetRestoreFrom(), suffix, i), err)
		}
		if other := namesakeBackup(backups, b, used); other != nil && store.GetRestoreBackup() == "" {
			p := problem.New(problem.Conflict, "values.restore_from", "several volumes named %q have backups: the newest is %s, and an earlier volume has %s",
				b.GetVolume(), describeBackup(b), describeBackup(other))
			if _, selectable := d.result.Effective["restore_backup"]; selectable && count == 1 {
				return nil, p.WithRemedy("set restore_backup to the ID of one")
			}
			d.report("warning", "", p.Reason)
		}
		d.report("warning", "", fmt.Sprintf("volume %s is restored from the backup %s, without any later writes", q.GetName(), describeBackup(b)))
		q.Spec.Restore, q.Spec.SizeMib = b.GetVolume()+"@"+b.GetId(), max(q.GetSpec().GetSizeMib(), b.GetSizeMib())
		if backup := q.GetSpec().GetBackup(); owner != d.name && backup != nil { // the copy of another's archive never changes
			backup.Schedule = ""
		}
		all = append(all, q)
	}
	if store.GetPartitioned() && len(all) > 0 {
		if surplus, _ := d.backupsFor(ctx, store, suffix, count, declared.GetBackup()); len(surplus) > 0 {
			d.report("warning", "", fmt.Sprintf("%s also has backups, which are not restored with %d members", surplus[0].GetVolume(), count))
		}
	}
	return all, nil
}

// backupsFor lists the backups that the volume with an index can start from.
func (d *deployment) backupsFor(ctx context.Context, store *berthv1.PackStore, suffix string, index uint32, block *berthv1.BackupPolicy) (all []*berthv1.VolumeBackup, _ error) {
	target := backuprules.In(d.cfg.Store.View()).Target(d.namespace, block)
	for i := index; i < index+maxReplicas; i++ {
		r, err := d.api.Volumes.ListVolumeBackups(ctx, &berthv1.VolumeRef{Namespace: d.namespace, Name: d.storeVolume(store.GetRestoreFrom(), suffix, i), Target: target})
		if err != nil {
			return nil, err
		}
		if all = append(all, r.GetBackups()...); store.GetPartitioned() || store.GetArchive() != "" {
			break
		}
	}
	return all, nil
}

// usedVolumes returns the IDs of the volumes with which an installation's members have been ready, if it is still known.
func (d *deployment) usedVolumes(ctx context.Context, name string) []string {
	source := d.sibling(key{d.namespace, name})
	if source.load(ctx) != nil {
		return nil
	}
	state, _ := source.readState(ctx) // without it, all backups qualify
	return splitList(state.VolumeIDs)
}

// selectBackup returns the newest backup whose ID starts with id, or nil. Without an id, it prefers those of the used
// volumes, because any other may be an empty replacement or belong to an earlier installation.
func selectBackup(all []*berthv1.VolumeBackup, id string, used []string) *berthv1.VolumeBackup {
	unused := func(b *berthv1.VolumeBackup) bool { return !slices.Contains(used, b.GetVolumeId()) }
	if known := slices.DeleteFunc(slices.Clone(all), unused); id == "" && len(known) > 0 {
		all = known
	}
	all = slices.DeleteFunc(slices.Clone(all), func(b *berthv1.VolumeBackup) bool { return !strings.HasPrefix(b.GetId(), id) })
	if len(all) == 0 {
		return nil
	}
	return slices.MaxFunc(all, func(a, b *berthv1.VolumeBackup) int {
		return a.GetCreateTime().AsTime().Compare(b.GetCreateTime().AsTime())
	})
}

// namesakeBackup returns the newest backup of another volume with the name of b's, unless b's is known to have had the data.
func namesakeBackup(all []*berthv1.VolumeBackup, b *berthv1.VolumeBackup, used []string) *berthv1.VolumeBackup {
	if slices.Contains(used, b.GetVolumeId()) {
		return nil
	}
	return selectBackup(slices.DeleteFunc(slices.Clone(all), func(other *berthv1.VolumeBackup) bool {
		return other.GetVolume() != b.GetVolume() || other.GetVolumeId() == b.GetVolumeId() || other.GetVolumeId() == ""
	}), "", nil)
}

func describeBackup(b *berthv1.VolumeBackup) string {
	return fmt.Sprintf("%.8s of %s", b.GetId(), b.GetCreateTime().AsTime().Format(time.RFC3339))
}

func errNoBackup(store *berthv1.PackStore, volume string, cause error) error {
	kind, reason := problem.NotFound, "the backup target has none"
	if cause != nil {
		kind, reason = problem.From(cause).Kind, problem.From(cause).Reason
	} else if store.GetRestoreBackup() != "" {
		reason = "none has the ID " + store.GetRestoreBackup()
	}
	return problem.New(kind, "values.restore_from", "cannot find a backup of volume %q: %s", volume, reason).
		WithRemedy("check the name and the value backup_target; %s lists the backups", problem.Command("berth backup list"))
}
