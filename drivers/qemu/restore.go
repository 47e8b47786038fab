package qemu

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/image"
	"github.com/berthd/berth/drivers/qemu/internal/snapshot"
	"github.com/berthd/berth/internal/persist"
	"github.com/berthd/berth/problem"
)

// restoredSuffix marks a staged replacement for a disk. The file is valid only once the snapshot
// index records the restore.
const restoredSuffix = ".restored"

// preparedDisks returns the VM's disks and their names.
func preparedDisks(spec *drivers.Task) (names []string, disks []preparedDisk, err error) {
	c, err := decode(spec)
	if err != nil {
		return nil, nil, err
	}
	p := &prepared{}
	if _, err := stateDir(spec.Dirs.State).read(preparedFile, p); err != nil {
		return nil, nil, err
	}
	configs, err := disksOf(c)
	if err != nil {
		return nil, nil, err
	}
	for _, d := range configs[:min(len(configs), len(p.Disks))] {
		names = append(names, d.GetName())
	}
	return names, p.Disks[:len(names)], nil
}

// restoreTargets returns the prepared disk that each entry of disks will replace.
func restoreTargets(spec *drivers.Task, disks []drivers.DiskLayers) (targets []preparedDisk, err error) {
	names, all, err := preparedDisks(spec)
	if err != nil {
		return nil, err
	}
	for _, d := range disks {
		i := slices.Index(names, d.Disk)
		if i < 0 || len(d.Files) == 0 {
			return nil, problem.New(problem.Invalid, "disk", "the VM has no disk %q", d.Disk).
				WithRemedy("add it to the job first, or restore into a new VM")
		}
		targets = append(targets, all[i])
	}
	return targets, nil
}

// stageRestored writes a replacement next to a disk, with the same backing image.
func stageRestored(ctx context.Context, target preparedDisk, files []string) error {
	path := target.Path + restoredSuffix
	if err := image.Join(ctx, files, target.Format, path); err != nil {
		return err
	}
	if len(target.Base) > 0 {
		return image.OnBase(ctx, path, target.Base[0].Path, target.Base[0].Format)
	}
	return nil
}

// installRestored replaces the disks with the staged ones, and clears the index because the
// snapshots were in the old disks. It is idempotent. No QEMU may have the disks open.
func installRestored(spec *drivers.Task) error {
	_, disks, err := preparedDisks(spec)
	if err != nil {
		return err
	}
	for _, d := range disks {
		persistent := filepath.Dir(d.Path) == localDir(spec) && exists(filepath.Join(spec.Dirs.Shared, "data"))
		if persistent && exists(d.Path+restoredSuffix) {
			if _, err := persist.Preserve(localDir(spec), d.Name); err != nil {
				return unavailable("keeping the replaced disk for the recycle bin", err)
			}
		}
		if err := os.Rename(d.Path+restoredSuffix, d.Path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return unavailable("installing a restored disk", err)
		}
	}
	return stateDir(homeDir(spec)).write(indexFile, &snapshot.Index{})
}

// dropRestored removes the staged disks of an abandoned restore.
func dropRestored(spec *drivers.Task) {
	_, disks, _ := preparedDisks(spec)
	for _, d := range disks {
		_ = os.Remove(d.Path + restoredSuffix)
	}
}
