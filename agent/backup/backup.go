// Package backup keeps copies of machines' disks in the places that the agent's configuration
// names: directories of the host, and web servers that take files by PUT.
//
//	<place>/<namespace>/<job.group[0]>/<task>/<id>/manifest.json
//	                                              /<disk>.qcow2
//
// The manifest comes last: without it there is no backup. An incremental one has what was
// written since its parent, whose files back its own ("../<parent>/<disk>.qcow2"), so that
// qemu-img alone can read it. Drivers make the files (drivers.Copier) and know what was
// written since; whenever that, or the parent, is not beyond doubt the next backup is full.
//
// package access calls it for people.
package backup

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/egress"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// longest is how many backups may build on each other where none is ever removed.
const longest = 30

// Keeper makes, reads and removes backups.
type Keeper struct {
	// Places are absolute directories and URLs that end in a slash. The first is meant where
	// none is named.
	Places []string
	// Temp is a directory for files on their way; it exists.
	Temp string
	// Egress restricts the addresses that URLs may resolve or redirect to.
	Egress *egress.Policy
}

// Tell is told how far a step is, in bytes; 0 of 0: not known.
type Tell func(step string, done, total uint64)

// Make makes a backup of a running task.
func (k *Keeper) Make(ctx context.Context, o *berthv1.BackupOrder, d drivers.Driver, t *drivers.Task, tell Tell) (*berthv1.Backup, error) {
	copier, ok := drivers.As[drivers.Copier](d, drivers.CapCopy)
	if !ok {
		return nil, problem.New(problem.Unsupported, "task", "the driver %q cannot copy disks", d.Info().Name)
	}
	s, err := k.shelf(o.GetRequest().GetPlace(), o.GetMachine())
	if err != nil {
		return nil, err
	}
	release, err := s.lock()
	if err != nil {
		return nil, err
	}
	defer release()
	all, err := list(ctx, s)
	if err != nil {
		return nil, err
	}
	b := &berthv1.Backup{
		Id: newID(time.Now(), all), Machine: o.GetMachine(), Consistent: o.GetRequest().GetConsistent(), Driver: d.Info().Name, Job: o.GetJob(),
		Group: t.Group, Task: t.Name, FormatVersion: manifestVersion,
	}
	b.Parent, b.Reason = parentOf(all, o.GetRequest())
	dir, err := s.begin(ctx, b.GetId())
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir) // not there after it was kept in a directory
	made, err := copier.Copy(ctx, t.ID, &drivers.CopyRequest{
		Dir: dir, Consistent: b.GetConsistent(), Mark: b.GetId(), Since: b.GetParent(),
	}, func(done, total uint64) { tell("copying the disks", done, total) })
	if err != nil {
		return nil, err
	}
	b.Time, b.Parent = timestamppb.New(made.At), made.Since
	if made.Reason != "" {
		b.Reason = made.Reason
	}
	for _, f := range made.Files {
		size, sum, err := sumOf(ctx, filepath.Join(dir, f.File), func(done, total uint64) { tell("reading "+f.File, done, total) })
		if err != nil {
			return nil, err
		}
		b.Disks = append(b.Disks, &berthv1.BackupDisk{Name: f.Disk, File: f.File, Size: size, VirtualSize: f.Size, Sha256: sum})
	}
	if err := s.keep(ctx, b, dir, tell); err != nil {
		return nil, err
	}
	b.Removed, err = retire(ctx, s, append(all, b), int(o.GetRequest().GetKeep()))
	b.Job = nil // the asker has it
	return b, err
}

// newID is of a time, and sorts behind the one before it even if the clock was put back.
func newID(now time.Time, all []*berthv1.Backup) string {
	id := strings.Replace(now.UTC().Format("20060102-150405.000"), ".", "-", 1)
	if len(all) > 0 && id <= all[len(all)-1].GetId() {
		id = all[len(all)-1].GetId() + "x"
	}
	return id
}

// parentOf gives the backup that a new one can build on, or why there is none.
func parentOf(all []*berthv1.Backup, req *berthv1.BackupAllocRequest) (id, reason string) {
	if len(all) == 0 {
		return "", "it is the first"
	}
	most := longest
	if keep := int(req.GetKeep()); keep > 0 {
		most = keep // else the first one would be needed for ever
	}
	last := all[len(all)-1]
	switch chain, err := chainOf(all, last.GetId()); {
	case req.GetFull():
		return "", "it was asked for"
	case err != nil:
		return "", "the one before it is broken: " + problem.From(err).Reason
	case len(chain) >= most:
		return "", "enough build on the last full one"
	}
	return last.GetId(), ""
}

// List gives the backups of a machine, or of all, the oldest first; what is wrong with them
// is said in each.
func (k *Keeper) List(ctx context.Context, place, machine string) ([]*berthv1.Backup, error) {
	machines := []string{machine}
	if machine == "" {
		var err error
		if machines, err = k.machines(place); err != nil {
			return nil, err
		}
	}
	var found []*berthv1.Backup
	for _, m := range machines {
		s, err := k.shelf(place, m)
		if err != nil {
			return nil, err
		}
		all, err := list(ctx, s)
		if err != nil {
			return nil, err
		}
		for _, b := range all {
			b.Job = nil // it is for who restores one
			found = append(found, b)
		}
	}
	return found, nil
}

// Verify reads a backup, "" is the newest, and all that it builds on, and compares them with
// their sums.
func (k *Keeper) Verify(ctx context.Context, place, machine, id string, tell Tell) (*berthv1.Backup, error) {
	s, chain, err := k.chain(ctx, place, machine, id)
	if err != nil {
		return nil, err
	}
	for _, b := range chain {
		for _, d := range b.GetDisks() {
			name := b.GetId() + "/" + d.GetFile()
			r, err := s.open(ctx, b.GetId(), d.GetFile())
			if err != nil {
				return nil, err
			}
			size, sum, err := readAll(ctx, r, d.GetSize(), func(done, total uint64) { tell("reading "+name, done, total) })
			_ = r.Close()
			if err != nil {
				return nil, err
			}
			if size != d.GetSize() || sum != d.GetSha256() {
				return nil, problem.New(problem.Conflict, "id", "%s is damaged: its content is not what was written", name).
					WithRemedy("make a new backup, with -full, and look after the disk that this one lies on")
			}
		}
	}
	return chain[len(chain)-1], nil
}

// Layers gives the files of a backup's disks, as they lie on this host or are fetched to it.
// done, never nil, removes what was fetched.
func (k *Keeper) Layers(ctx context.Context, place, machine, id string, tell Tell) (b *berthv1.Backup, disks []drivers.DiskLayers, done func(), err error) {
	done = func() {}
	s, chain, err := k.chain(ctx, place, machine, id)
	if err != nil {
		return nil, nil, done, err
	}
	temp, err := os.MkdirTemp(k.Temp, "restore-")
	if err != nil {
		return nil, nil, done, problem.New(problem.Unavailable, "", "making a directory: %w", err)
	}
	done = func() { _ = os.RemoveAll(temp) }
	b = chain[len(chain)-1]
	for _, d := range b.GetDisks() {
		layers := drivers.DiskLayers{Disk: d.GetName()}
		for _, part := range chain {
			path, err := s.local(ctx, part, d.GetFile(), temp, tell)
			if err != nil {
				return nil, nil, done, err
			}
			layers.Files = append(layers.Files, path)
		}
		disks = append(disks, layers)
	}
	return b, disks, done, nil
}

func (k *Keeper) chain(ctx context.Context, place, machine, id string) (shelf, []*berthv1.Backup, error) {
	s, err := k.shelf(place, machine)
	if err != nil {
		return nil, nil, err
	}
	all, err := list(ctx, s)
	if err != nil {
		return nil, nil, err
	}
	if id == "" && len(all) > 0 {
		id = all[len(all)-1].GetId()
	}
	chain, err := chainOf(all, id)
	return s, chain, err
}
