// Package backup stores VM backups in the locations that the agent's configuration names: host
// directories, and HTTP servers that support PUT. It also stores them at backup targets (target.go and
// parts.go), which alone include encrypted volumes.
//
//	<place>/<namespace>/<job.group[0]>/<task>/<id>/manifest.json
//	                                              /<disk>.qcow2
//	                                              /<files of snapshots and other state>
//
// The manifest is written last, and a backup without one does not exist. An incremental backup
// holds the changes since its parent, whose files are its backing files
// ("../<parent>/<disk>.qcow2"), so qemu-img alone can read it. Drivers create the files
// (drivers.Copier) and track changed blocks. If the change tracking or the parent cannot be
// trusted, the next backup is a full backup. A VM builds on, expires and restores by default only
// its own backups, not those of a namesake (identity.go).
//
// Package access calls this package to serve user requests.
package backup

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/egress"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxChain limits the length of an incremental chain when all backups are kept.
const maxChain = 30

// idLayout is the layout of the time in a backup's ID, which has a hyphen in place of the dot.
const idLayout = "20060102-150405.000"

// Keeper creates, reads and deletes backups.
type Keeper struct {
	// Places are absolute directories, and URLs that end in a slash. The first is the default.
	Places []string
	// Temp is an existing directory for staging files.
	Temp string
	// Cache is a directory for the metadata of backup targets. It may be empty.
	Cache string
	// Egress restricts the addresses that URLs may resolve or redirect to.
	Egress *egress.Policy

	target *berthv1.BackupAccess // see At
	scope  Scope                 // see For
}

// Tell receives the progress of a step in bytes. done and total are both 0 if it is unknown.
type Tell func(step string, done, total uint64)

// Make backs up a started task.
func (k *Keeper) Make(ctx context.Context, o *berthv1.BackupOrder, d drivers.Driver, t *drivers.Task, progress Tell) (*berthv1.Backup, error) {
	copier, ok := drivers.As[drivers.Copier](d, drivers.CapCopy)
	if !ok {
		return nil, problem.New(problem.Unsupported, "task", "the driver %q cannot copy disks", d.Info().Name)
	}
	s, err := k.location(o.GetRequest().GetPlace(), o.GetMachine())
	if err != nil {
		return nil, err
	}
	release, err := s.lock()
	if err != nil {
		return nil, err
	}
	defer release()
	k, all, err := k.prepare(ctx, s, o, d, t, progress)
	if err != nil {
		return nil, err
	}
	b := &berthv1.Backup{
		Id: newID(time.Now(), all), Machine: o.GetMachine(), Consistent: o.GetRequest().GetConsistent(), Driver: d.Info().Name, Job: o.GetJob(),
		Group: t.Group, Task: t.Name, FormatVersion: filesVersion, Resource: o.GetResource(),
		VmId: k.scope.VM, ReportedVmId: k.scope.reported, Owner: k.scope.namespace(o.GetMachine()).GetOwner(),
	}
	b.Parent, b.Reason = parentOf(all, o.GetRequest())
	dir, err := s.begin(ctx, b.GetId())
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir) // no-op if the directory was renamed into place
	target, _ := s.(*targetLocation)
	if reader, ok := d.(drivers.DiskReader); ok && target != nil {
		w := &partWriter{t: target, b: b, order: o, progress: progress}
		if own := where(all, isOwn); len(own) > 0 {
			w.previous = own[len(own)-1]
		}
		if err = w.write(ctx, reader, t, dir); err != nil {
			target.discard(ctx, b.GetId())
		}
	} else {
		err = k.copyFiles(ctx, b, o, copier, t, dir, progress)
	}
	if err == nil {
		err = s.commit(ctx, b, dir, progress)
	}
	if err != nil {
		return nil, err
	}
	b.Removed, err = s.expire(ctx, append(all, b), k.scope.mayExpire, policyOf(o))
	b.Job, b.Resource = nil, nil // the caller has them
	return b, err
}

// copyFiles has a driver write the files of a backup to dir.
func (k *Keeper) copyFiles(ctx context.Context, b *berthv1.Backup, o *berthv1.BackupOrder, copier drivers.Copier, t *drivers.Task, dir string, progress Tell) error {
	mark := b.GetId()
	if k.target != nil {
		b.Parent, b.Reason, mark = "", "only new data is uploaded", ""
	}
	volumes := &drivers.CopyVolumes{}
	for _, v := range o.GetVolumes() {
		if v.GetSettings().GetEncrypted() { // the files would reveal the content
			volumes.Omit = append(volumes.Omit, v.GetName())
		}
	}
	if len(o.GetVolumes()) == 0 {
		volumes = nil
	}
	copied, err := copier.Copy(ctx, t.ID, &drivers.CopyRequest{
		Dir: dir, Consistent: b.GetConsistent(), Mark: mark, Since: b.GetParent(),
		ReadOnly: true, Detached: true, State: true, Snapshots: !o.GetRequest().GetSkipSnapshots(), Volumes: volumes,
	}, func(done, total uint64) { progress("copying the disks", done, total) })
	if err != nil {
		return err
	}
	b.Time, b.Parent, b.Reason = timestamppb.New(copied.At), copied.Since, cmp.Or(copied.Reason, b.GetReason())
	err = addFiles(ctx, b, dir, copied.Files, progress)
	for _, f := range b.GetDisks() {
		if i := slices.IndexFunc(o.GetVolumes(), func(v *berthv1.BackupDisk) bool { return v.GetName() == f.GetName() }); i >= 0 {
			proto.Merge(f, o.GetVolumes()[i])
		}
	}
	return err
}

// prepare returns a Keeper whose scope is the VM of an order, and the backups under the VM's name.
func (k *Keeper) prepare(ctx context.Context, s location, o *berthv1.BackupOrder, d drivers.Driver, t *drivers.Task, progress Tell) (*Keeper, []*berthv1.Backup, error) {
	id, err := VMID(ctx, d, t)
	if err != nil {
		return nil, nil, err
	}
	k = k.For(Scope{Server: k.scope.Server, VM: id, Machine: o.GetMachine(), JobRevision: o.GetJob().GetCreateRevision()})
	all, err := k.loadFrom(ctx, s, o.GetMachine())
	if dir, ok := s.(*directory); ok && err == nil {
		err = dir.recheckModified(ctx, where(all, isOwn), progress)
	}
	return k, all, err
}

// addFiles lists the files in dir in a manifest. Files other than attached disks are extras, which
// earlier releases ignore.
func addFiles(ctx context.Context, b *berthv1.Backup, dir string, files []drivers.DiskFile, progress Tell) error {
	for _, f := range files {
		size, sum, err := checksumFile(ctx, filepath.Join(dir, f.File), func(done, total uint64) { progress("reading "+f.File, done, total) })
		if err != nil {
			return err
		}
		list := &b.Disks
		if f.Kind != drivers.FileDisk {
			list = &b.Extras
		}
		*list = append(*list, &berthv1.BackupDisk{Name: f.Disk, File: f.File, Size: size, VirtualSize: f.Size, Sha256: sum, Kind: string(f.Kind)})
	}
	return nil
}

// newID returns a time-based ID that sorts after all existing ones, even if the clock went back.
func newID(now time.Time, all []*berthv1.Backup) string {
	id := strings.Replace(now.UTC().Format(idLayout), ".", "-", 1)
	if len(all) > 0 && id <= all[len(all)-1].GetId() {
		id = all[len(all)-1].GetId() + "x"
	}
	return id
}

// timeOf returns the time in a backup's ID to the second, or nil.
func timeOf(id string) *timestamppb.Timestamp {
	layout, _, _ := strings.Cut(idLayout, ".")
	t, err := time.Parse(layout, id[:min(len(id), len(layout))])
	if err != nil {
		return nil
	}
	return timestamppb.New(t)
}

// parentOf returns the parent for an incremental backup, or the reason for a full one.
func parentOf(all []*berthv1.Backup, req *berthv1.BackupAllocRequest) (id, reason string) {
	own := where(all, isOwn)
	if len(own) == 0 {
		return "", "it is the first backup"
	}
	limit := maxChain
	if keep := int(req.GetKeep()); keep > 0 {
		limit = keep // otherwise the first backup could never be deleted
	}
	last := own[len(own)-1]
	chain, _ := chainOf(all, last.GetId()) // faultOf reports the error
	switch fault := faultOf(all, last); {
	case req.GetFull():
		return "", "a full backup was requested"
	case fault != "":
		return "", "the previous backup is broken: " + fault
	case len(chain) >= limit:
		return "", "the incremental chain has reached its maximum length"
	}
	return last.GetId(), ""
}

// List returns the backups of one VM, or of all VMs if machine is empty, oldest first. The Broken
// field of an unusable backup holds the reason.
func (k *Keeper) List(ctx context.Context, place, machine string) ([]*berthv1.Backup, error) {
	machines := []string{machine}
	if machine == "" {
		var err error
		if machines, err = k.listVMs(place); err != nil {
			return nil, err
		}
	}
	var found []*berthv1.Backup
	for _, m := range machines {
		s, all, err := k.load(ctx, place, m)
		if err != nil {
			return nil, err
		}
		for _, b := range k.scope.visible(all, m) {
			b.Job, b.Resource, b.Broken = nil, nil, faultOf(all, b) // only a restore needs the job
			if t, ok := s.(*targetLocation); ok && t.snapshots[b.GetId()].damaged {
				b.Broken = "its repository is damaged, so it may not be restorable"
			}
			found = append(found, b)
		}
	}
	return found, nil
}

// Verify checks a backup and its ancestors against their checksums. An empty id selects the
// VM's latest.
func (k *Keeper) Verify(ctx context.Context, place, machine, id string, progress Tell) (*berthv1.Backup, error) {
	s, chain, err := k.chain(ctx, place, machine, id)
	if err != nil {
		return nil, err
	}
	for _, b := range chain {
		for _, d := range b.Files() {
			if err := verifyFile(ctx, s, b, d.GetFile(), progress); errors.Is(err, errMismatch) {
				return nil, problem.From(err).WithRemedy("take a new backup, which will be a full one, and check the disk that stores this one")
			} else if err != nil {
				return nil, err
			}
		}
	}
	return chain[len(chain)-1], nil
}
