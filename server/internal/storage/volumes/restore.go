package volumes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/projectpolicy"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// RestoreOptions control how a spec is completed from a backup.
type RestoreOptions struct {
	// AllSettings takes every setting that the spec omits from the backup.
	AllSettings bool
	// Decrypt leaves the volume unencrypted, even if the original was encrypted.
	Decrypt bool
	// OnNode is set if the volume must be in a local pool.
	OnNode bool
	// Admin lets an error describe the backups of other clusters and of deleted namespaces.
	Admin bool
}

// RestoreSpec returns a copy of a spec that names exactly one backup, and has its size, content and
// encryption. Create needs such a spec to restore a backup.
func (m *Manager) RestoreSpec(ctx context.Context, namespace string, spec *berthv1.VolumeSpec, o RestoreOptions) (*berthv1.VolumeSpec, error) {
	if _, err := canonical(spec); err != nil {
		return nil, err
	}
	name, id, _ := strings.Cut(spec.GetRestore(), "@")
	view := m.cfg.Store.View()
	target := targetOf(view, namespace, spec)
	if o.AllSettings {
		target = m.TargetFor(namespace, name, spec.GetBackup().GetTarget())
	}
	all, err := m.Backups(ctx, namespace, name, target)
	if err != nil {
		return nil, err
	}
	backup, err := selectBackup(all, name, id, volumerules.Find(view, namespace, name))
	if problem.Is(err, problem.NotFound) {
		err = m.errNoBackup(ctx, namespace, target, name, id, o.Admin)
	}
	if err != nil {
		return nil, err
	}
	spec, settings := proto.CloneOf(spec), recordedSettings(view, namespace, backup)
	if o.AllSettings {
		if pool, err := volumerules.UsablePool(view, namespace, settings.GetPool()); err != nil || o.OnNode && !pool.Local() {
			settings.Pool = ""
		}
		if ofDirectory(backup) && spec.GetSizeMib() > 0 { // a directory had no choice
			settings.Pool = ""
		}
		spec = withSettings(spec, settings, target, projectBackup(view, namespace))
	}
	spec.Restore, spec.Encrypted = backup.GetVolume()+"@"+backup.GetId(), !o.Decrypt && (spec.GetEncrypted() || settings.GetEncrypted())
	if spec.Content = cmp.Or(spec.GetContent(), backup.GetContent()); !ofDirectory(backup) {
		spec.SizeMib = cmp.Or(spec.GetSizeMib(), backup.GetSizeMib())
	} else if err := volumerules.CheckDirectoryContent(view, namespace, backup.GetSizeMib()); err != nil && spec.GetSizeMib() == 0 {
		return nil, err
	}
	switch {
	case spec.GetShared() && spec.GetEncrypted():
		return nil, problem.New(problem.Invalid, "shared", "the backup is of an encrypted volume, and a shared volume cannot be encrypted").
			WithRemedy("restore it with %s -encrypted=false, back that volume up, and use the new backup", problem.Command("berth backup restore"))
	case spec.GetContent() != backup.GetContent():
		return nil, problem.New(problem.Invalid, "content", "the backup is of a %s", backup.GetContent()).WithRemedy("set the content to %q", backup.GetContent())
	case spec.GetContent() == volumerules.Disk && spec.GetSizeMib() < backup.GetSizeMib():
		return nil, problem.New(problem.Invalid, "size", "the initial content needs %d MiB", backup.GetSizeMib()).WithRemedy("omit the size, or raise it")
	}
	return spec, nil
}

// ofDirectory reports whether a backup is of a volume without a size. Without a new size, it is restored as such.
func ofDirectory(b *berthv1.VolumeBackup) bool {
	return b.GetContent() == volumerules.Filesystem && b.GetSettings().GetPool() == volumerules.LocalPool && b.GetSettings().GetSizeMib() == 0
}

// resolveRestore copies the ID and the encryption of its backup to a per-instance volume. The placement that
// has created the record cannot read the target.
func (m *Manager) resolveRestore(ctx context.Context, v *berthv1.Volume) error {
	spec, err := m.RestoreSpec(ctx, v.GetNamespace(), v.GetSpec(), RestoreOptions{})
	if err != nil {
		return err
	}
	return m.set(ctx, v, func(next *berthv1.Volume) {
		next.Spec.Restore, next.Spec.Encrypted, next.State.RestoreUnresolved = spec.GetRestore(), spec.GetEncrypted(), false
	})
}

// withSettings returns the recorded settings, overridden by those that spec sets. target has the backup, and project
// is the namespace's policy or nil. Naming the target must not opt the new volume out of that policy.
func withSettings(spec, settings *berthv1.VolumeSpec, target string, project *berthv1.BackupPolicy) *berthv1.VolumeSpec {
	merged := proto.CloneOf(settings)
	merged.SizeMib = 0 // the volume may have been growing
	proto.Merge(merged, spec)
	inherits := settings.GetBackup() == nil && spec.GetBackup().GetSchedule() == ""
	switch {
	case target == cmp.Or(project.GetTarget(), defaultTarget) && inherits:
		merged.Backup = nil
	case inherits && project != nil:
		merged.Backup = proto.CloneOf(project)
		fallthrough
	default:
		merged.Backup = cmp.Or(merged.GetBackup(), &berthv1.BackupPolicy{})
		merged.Backup.Target = target
	}
	return merged
}

func projectBackup(view *state.View, namespace string) *berthv1.BackupPolicy {
	policy, _ := projectpolicy.Of(view, namespace).Backup()
	return policy
}

// recordedSettings returns a copy of a backup's settings. For one from before they were recorded, it
// returns those of the original, which may be in the recycle bin, or else none.
func recordedSettings(view *state.View, namespace string, b *berthv1.VolumeBackup) *berthv1.VolumeSpec {
	settings := b.GetSettings()
	for v := range view.Volumes(namespace) {
		if settings == nil && (v.GetState().GetId() == b.GetVolumeId() || b.GetVolumeId() == "" && volumerules.Name(v) == b.GetVolume()) {
			settings = v.GetSpec()
		}
	}
	settings = proto.CloneOf(cmp.Or(settings, &berthv1.VolumeSpec{}))
	settings.Clone, settings.Image, settings.Restore = "", "", ""
	return settings
}

// selectBackup returns the backup whose ID starts with id. If id is empty, it returns the newest, provided
// that all are of one volume. current is the volume that has the name now, or nil.
func selectBackup(all []*berthv1.VolumeBackup, name, id string, current *berthv1.Volume) (*berthv1.VolumeBackup, error) {
	all = slices.DeleteFunc(slices.Clone(all), func(b *berthv1.VolumeBackup) bool { return !strings.HasPrefix(b.GetId(), id) })
	switch {
	case len(all) == 0:
		return nil, problem.New(problem.NotFound, "id", "%s", strings.TrimSpace(fmt.Sprintf("volume %s has no backup %.80s", name, id))).
			WithRemedy("list the backups with %s", problem.Command("berth backup list"))
	case len(all) > 1 && id != "":
		return nil, problem.New(problem.Invalid, "id", "%q matches %d backups", id, len(all)).WithRemedy("use a longer prefix")
	}
	// A restore in place gives an instance a new volume, which continues the earlier one.
	if newest := all[len(all)-1]; volumerules.InstanceOf(current) != nil && current.GetSpec().GetRestore() != "" && newest.GetVolumeId() == current.GetState().GetId() {
		return newest, nil
	}
	var candidates []string
	seen := map[string]bool{}
	for _, b := range slices.Backward(all) {
		if volume := b.GetVolumeId(); !seen[volume] {
			which := fmt.Sprintf("volume %.8s", volume)
			if volume == current.GetState().GetId() {
				which = "the current volume"
			}
			seen[volume], candidates = true, append(candidates, fmt.Sprintf("%s (%s, %s)", b.GetId(), which, formatTime(b.GetCreateTime().AsTime())))
		}
	}
	if len(candidates) > 1 {
		return nil, problem.New(problem.Conflict, "id", "%d different volumes have backups under the name %s; the newest of each are %s", len(candidates), name, strings.Join(candidates, ", ")).
			WithRemedy("select a backup with %s, or for a new volume as %s@BACKUP", problem.Flag("id"), name)
	}
	return all[len(all)-1], nil
}

func formatTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 UTC") }

// errNoBackup returns the error for a backup that a namespace does not have. Only an administrator learns
// whether a namesake has it.
func (m *Manager) errNoBackup(ctx context.Context, namespace, target, name, id string, admin bool) error {
	what := strings.TrimSuffix(name+"@"+id, "@")
	var foreign []*berthv1.StoredBackup
	if admin {
		foreign, _ = m.storedIn(ctx, target, namespace) // the general error is still correct
	}
	foreign = slices.DeleteFunc(foreign, func(b *berthv1.StoredBackup) bool {
		return !b.GetForeign() || b.GetKind() != "volume" || b.GetName() != name || !strings.HasPrefix(b.GetId(), id)
	})
	if len(foreign) == 0 {
		return problem.New(problem.NotFound, "restore", "backup target %s has no backup %s", target, what).
			WithRemedy("see %s; backups of another cluster or of an earlier namespace need an administrator's berth backup adopt", problem.Command("berth backup list"))
	}
	newest, owners := foreign[len(foreign)-1], ownersOf(foreign)
	size := fmt.Sprintf("%d MiB", newest.GetSizeMib())
	if newest.GetEncrypted() {
		size += ", encrypted"
	}
	err := problem.New(problem.NotFound, "restore", "the backups of volume %s at target %s belong to another cluster or an earlier namespace; the newest is %s (%s, %s)",
		name, target, newest.GetId(), formatTime(newest.GetCreateTime().AsTime()), size)
	if len(owners) > 1 {
		return err.WithRemedy("choose one of the owners %s with berth backup list -A, and run %s -target %s OWNER", strings.Join(owners, ", "), problem.Command("berth backup adopt"), target)
	}
	return err.WithRemedy("run `%s -target %s %s` to give this namespace all backups of that owner", problem.Command("berth backup adopt"), target, owners[0])
}

// checkUnpackable refuses an instance whose VMs have no disks of their own. Their identity and firmware state are in
// its volume, and checkUnpacked could not tell whether a backup has them.
func checkUnpackable(view *state.View, current *berthv1.Volume) error {
	i := volumerules.InstanceOf(current)
	if g := view.Job(current.GetNamespace(), i.GetJob()).GroupNamed(i.GetGroup()); persist.HasVM(g) && !g.HasPersistentDisks() {
		return volumerules.ErrInstanceVolume(current).WithRemedy("restore a backup of the VM, or restore this one under another name")
	}
	return nil
}

// checkUnpacked discards an unpacked backup that would leave the VMs of its instance without their disks.
func (m *Manager) checkUnpacked(ctx context.Context, v *berthv1.Volume) error {
	view, i := m.cfg.Store.View(), volumerules.InstanceOf(v)
	g := view.Job(v.GetNamespace(), i.GetJob()).GroupNamed(i.GetGroup())
	if !g.HasPersistentDisks() {
		return nil
	}
	if err := m.checkUsable(ctx, view, v, g); err == nil || problem.From(err).Field != "disk_id" {
		return err
	}
	if err := m.Discard(ctx, v); err != nil {
		return err
	}
	return problem.New(problem.Conflict, "id", "the backup has none of the VM disks of %s; a volume's backup has them only if the job was stopped", volumerules.AsRetained(v).Instance()).
		WithRemedy("restore a backup of the VM, or restore this one under another name")
}

// keepRestoring returns the error of an attempt to create a volume. A restore outlasts the outage of its node, and
// whatever is still unavailable when the node returns, so those errors are not refusals.
func (m *Manager) keepRestoring(view *state.View, v *berthv1.Volume, err error) error {
	if v.GetSpec().GetRestore() == "" || !hadNoEffect(err) {
		return err
	}
	cause, last := problem.From(err), m.failure(v, stepCreate)
	_, unreachable := nodeFor(view, v)
	removed := v.GetNodeId() != "" && view.Node(v.GetNodeId()) == nil
	resumed := last != nil && !hadNoEffect(last.err)
	if unreachable != nil && !removed || resumed && cause.Kind == problem.Unavailable && cause.Field != "repository" { // damage is permanent
		return cause
	}
	return err
}
