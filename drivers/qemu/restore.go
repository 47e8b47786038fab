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
	"github.com/berthd/berth/internal/persist"
	"github.com/berthd/berth/problem"
)

// restoredSuffix is of a disk that lies beside the machine's own, to take its place. It does
// when the index of snapshots says so; otherwise it is not whole, and worth nothing.
const restoredSuffix = ".restored"

// preparedDisks are the machine's disks, with their names.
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

// restorable gives the machine's disk for each that is to be put back.
func restorable(spec *drivers.Task, disks []drivers.DiskLayers) (own []preparedDisk, err error) {
	names, all, err := preparedDisks(spec)
	if err != nil {
		return nil, err
	}
	for _, d := range disks {
		i := slices.Index(names, d.Disk)
		if i < 0 || len(d.Files) == 0 {
			return nil, problem.New(problem.Invalid, "disk", "the machine has no disk %q", d.Disk).
				WithRemedy("add it to the job first, or restore into a new machine")
		}
		own = append(own, all[i])
	}
	return own, nil
}

// makeRestored writes a disk beside the machine's own, over the same image.
func makeRestored(ctx context.Context, own preparedDisk, files []string) error {
	path := own.Path + restoredSuffix
	if err := image.Join(ctx, files, own.Format, path); err != nil {
		return err
	}
	if len(own.Base) > 0 {
		return image.OnBase(ctx, path, own.Base[0].Path, own.Base[0].Format)
	}
	return nil
}

// takeRestored puts the disks into their places; no QEMU has them open. Done twice it is
// done once. Snapshots were in the disks that were there before.
func takeRestored(spec *drivers.Task) error {
	_, disks, err := preparedDisks(spec)
	if err != nil {
		return err
	}
	for _, d := range disks {
		persistent := filepath.Dir(d.Path) == place(spec) && exists(filepath.Join(spec.Dirs.Shared, "data"))
		if persistent && exists(d.Path+restoredSuffix) {
			if _, err := persist.Preserve(place(spec), d.Name); err != nil {
				return unavailable("keeping the replaced disk for the recycle bin", err)
			}
		}
		if err := os.Rename(d.Path+restoredSuffix, d.Path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return unavailable("putting a disk back", err)
		}
	}
	return stateDir(home(spec)).write(indexFile, &snapshotIndex{})
}

// dropRestored removes disks that are not to take their places.
func dropRestored(spec *drivers.Task) {
	_, disks, _ := preparedDisks(spec)
	for _, d := range disks {
		_ = os.Remove(d.Path + restoredSuffix)
	}
}
