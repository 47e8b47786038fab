package backup

import (
	"context"
	"errors"
	"io"
	"iter"
	"os"
	"path/filepath"
	"slices"

	"github.com/berthd/berth/agent/internal/storage/extents"
	"github.com/berthd/berth/drivers/qemu/image"
	"github.com/berthd/berth/internal/lib/bytesize"
	restic "github.com/berthd/berth/internal/storage/backup"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Volume is the content of a volume in a VM's backup. Its methods are those of restic.Found.
type Volume interface {
	GetSizeMib() uint64
	RestoreDisk(ctx context.Context, write restic.ExtentWriter, path string, zeroed bool) error
}

// Volumes returns the attached disks in a backup as the content of volumes, by disk. The state volume has the name "".
func (k *Keeper) Volumes(ctx context.Context, place, machine, id string) (map[string]Volume, error) {
	s, chain, err := k.chain(ctx, place, machine, id)
	if err != nil {
		return nil, err
	}
	b, volumes := chain[len(chain)-1], map[string]Volume{}
	for _, f := range b.Files() {
		switch t, atTarget := s.(*targetLocation); {
		case f.GetSettings() == nil && !slices.Contains(b.GetDisks(), f):
		case !atTarget || f.GetLink() == "":
			volumes[f.GetName()] = &layeredVolume{k, place, machine, b.GetId(), f}
		default:
			if volumes[f.GetName()], err = t.parts.Find(f.GetLink()); err != nil {
				return nil, err
			}
		}
	}
	return volumes, nil
}

// layeredVolume is a disk that is stored as a chain of qcow2 files, as at a destination of the node.
type layeredVolume struct {
	k                  *Keeper
	place, machine, id string
	file               *berthv1.BackupDisk
}

func (v *layeredVolume) GetSizeMib() uint64 { return bytesize.CeilMiB(int64(v.file.GetVirtualSize())) }

// withRaw verifies the layers, and calls read with a temporary file that has their content.
func (v *layeredVolume) withRaw(ctx context.Context, read func(path string) error) error {
	only := func(*berthv1.Backup) []*berthv1.BackupDisk { return []*berthv1.BackupDisk{v.file} }
	_, disks, done, err := v.k.layers(ctx, v.place, v.machine, v.id, only, func(string, uint64, uint64) {})
	defer done()
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp(v.k.Temp, "join-")
	if err != nil {
		return writeError(err)
	}
	defer os.RemoveAll(dir)
	raw := filepath.Join(dir, "raw")
	if err := image.Join(ctx, disks[0].Files, "raw", raw); err != nil {
		return err
	}
	return read(raw)
}

func (v *layeredVolume) RestoreDisk(ctx context.Context, write restic.ExtentWriter, path string, zeroed bool) error {
	return v.withRaw(ctx, func(raw string) error {
		size, readErr := int64(v.file.GetVirtualSize()), io.ErrUnexpectedEOF
		next, stop := iter.Pull2(func(yield func(int64, []byte) bool) {
			readErr = extents.Read(ctx, raw, size, func(offset int64, data []byte) error {
				if !yield(offset, data) {
					return errors.New("the restore has ended")
				}
				return nil
			})
		})
		defer stop()
		return write(ctx, path, size, !zeroed, func() (int64, []byte, error) {
			if offset, data, ok := next(); ok {
				return offset, data, nil
			} else if readErr != nil {
				return 0, nil, readErr
			}
			return 0, nil, io.EOF
		})
	})
}
