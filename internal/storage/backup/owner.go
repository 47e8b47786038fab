package backup

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Namespaces of the same name share their repositories, and a label records whose each snapshot is. An
// adoption is a snapshot of its own, because changing a snapshot's labels would change its ID.

const (
	// labelOwner is BackupScope.owner.
	labelOwner = "owner"
	// unrecorded is the owner of a snapshot without that label.
	unrecorded = "unrecorded"

	labelKind    = "kind"
	kindAdoption = "adoption"
	// labelAdopts is the owner whose snapshots an adoption transfers to its own owner.
	labelAdopts = "adopts"

	// LabelVM is "namespace/job.group[0]/task" in the backup of a VM.
	LabelVM = "vm"
	// LabelManifest is the manifest of a VM's backup, without the job.
	LabelManifest = "manifest"
)

func (s Snapshot) owner() string { return cmp.Or(s.Labels[labelOwner], unrecorded) }

// ownership returns a function that reports whether a snapshot belongs to a scope's owner. all must
// include the adoptions.
func ownership(scope *berthv1.BackupScope, all []Snapshot) func(Snapshot) bool {
	owners := map[string]bool{scope.GetOwner(): true}
	for _, s := range all {
		if s.Labels[labelKind] == kindAdoption && s.owner() == scope.GetOwner() {
			owners[s.Labels[labelAdopts]] = true
		}
	}
	return func(s Snapshot) bool {
		if scope == nil || owners[s.owner()] {
			return true
		}
		since := scope.GetUnrecordedSince()
		return s.owner() == unrecorded && (since != nil && !s.Time.Before(since.AsTime()) || slices.Contains(scope.GetVolumeIds(), s.Labels[labelID]))
	}
}

// owned returns the owner's backups among the result of snapshots.
func (r *Repository) owned(all []Snapshot) []Snapshot {
	owns := ownership(r.scope, all)
	return slices.DeleteFunc(all, func(s Snapshot) bool { return s.Labels[labelKind] == kindAdoption || !owns(s) })
}

// AllSnapshots is like Snapshots, but includes those of other owners.
func (r *Repository) AllSnapshots(ctx context.Context, labels Labels) ([]Snapshot, error) {
	all, err := r.snapshots(ctx, labels)
	if problem.Is(err, problem.NotFound) {
		return nil, nil
	}
	owns := ownership(r.scope, all)
	for i := range all {
		all[i].Foreign = !owns(all[i])
	}
	return slices.DeleteFunc(all, func(s Snapshot) bool { return s.Labels[labelKind] == kindAdoption }), err
}

// Adopt transfers the present and future backups of another owner to the scope's owner.
func (r *Repository) Adopt(ctx context.Context, owner string) error {
	if owner == "" || r.scope.GetOwner() == "" {
		return problem.New(problem.Invalid, "owner", "an adoption needs both owners")
	}
	_, _, err := r.saveNote(ctx, Labels{labelKind: kindAdoption, labelAdopts: owner}, r.scope.GetOwner()+" has adopted the backups of "+owner+".")
	return err
}

// ForgetCluster deletes the backups that the scope's cluster has made under the namespace's name, including those of
// deleted namesakes. Other clusters may share the repository, and keep theirs.
func (r *Repository) ForgetCluster(ctx context.Context) error {
	all, err := r.AllSnapshots(ctx, nil)
	if err != nil {
		return err
	}
	cluster, _, _ := strings.Cut(r.scope.GetOwner(), "/")
	var ids []string
	for _, s := range all {
		if strings.HasPrefix(s.owner(), cluster+"/") {
			ids = append(ids, s.ID)
		}
	}
	done, err := r.Forget(ctx, ids...)
	if err == nil && !done {
		return problem.New(problem.Unavailable, "target", "the backup repository is in use")
	}
	return err
}

// Stored lists the backups of every kind and owner, oldest first.
func (r *Repository) Stored(ctx context.Context) (stored []*berthv1.StoredBackup, err error) {
	all, err := r.snapshots(ctx, nil)
	if problem.Is(err, problem.NotFound) {
		return nil, nil
	}
	owns := ownership(r.scope, all)
	for _, s := range all {
		if b := s.stored(); b != nil {
			b.Target, b.Namespace, b.Owner, b.Foreign, b.Damaged = r.scope.GetTarget(), r.namespace, s.owner(), !owns(s), s.Damaged
			stored = append(stored, b)
		}
	}
	return stored, err
}

// stored describes a snapshot's content. It returns nil if the snapshot is not a backup of Berth.
func (s Snapshot) stored() *berthv1.StoredBackup {
	if s.deleted() || s.Labels[labelPartOf] != "" { // the manifest represents a part
		return nil
	}
	if s.Labels[labelID] != "" {
		b := s.backup()
		return &berthv1.StoredBackup{
			Kind: "volume", Name: b.GetVolume(), SourceId: b.GetVolumeId(), Id: b.GetId(), CreateTime: b.GetCreateTime(),
			SizeMib: b.GetSizeMib(), Encrypted: b.GetSettings().GetEncrypted(),
		}
	}
	manifest := &berthv1.Backup{}
	if lenientJSON.Unmarshal([]byte(s.Labels[LabelManifest]), manifest) != nil {
		return nil
	}
	_, name, _ := strings.Cut(s.Labels[LabelVM], "/")
	b := &berthv1.StoredBackup{Kind: "vm", Name: name, SourceId: manifest.GetVmId(), Id: manifest.GetId(), CreateTime: cmp.Or(manifest.GetTime(), timestamppb.New(s.Time))}
	for _, d := range manifest.GetDisks() {
		b.SizeMib += bytesize.CeilMiB(d.GetVirtualSize())
	}
	return b
}
