package lun

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/window"
	"github.com/berthd/berth/problem"
)

// A snapshot is a complete copy on another LUN. It is claimed, staged and erased like a volume, under the ID
// VOLUME@NAME, which no volume can have.
const separator = "@"

const (
	copyBytes      = 1 << 20
	cleanupTimeout = time.Minute
)

// imageOf returns the image that holds a snapshot, or img for its current content.
func imageOf(img storage.Image, s storage.Snapshot) storage.Image {
	if s.Name == "" {
		return img
	}
	return storage.Image{ID: img.ID + separator + s.Name, Label: img.Label + separator + s.Name, Handle: map[string]string{handleWWID: s.Handle}}
}

// locks orders the calls that the manager's lock of a volume does not: those for different volumes, and the
// attachment and deletion of a snapshot.
var locks storage.Locks

// locked calls do while no other call on this node has the same pool and key.
func (b *Backend) locked(ctx context.Context, key string, do func() error) error {
	unlock, err := locks.Lock(ctx, b.pool.NodeID+"/"+b.pool.Name+"/"+key)
	if err != nil {
		return err
	}
	defer unlock()
	return do()
}

// Snapshot implements storage.Snapshotter. The handle is the WWID of the copy's LUN.
func (b *Backend) Snapshot(ctx context.Context, img storage.Image, name string) (string, error) {
	to := imageOf(img, storage.Snapshot{Name: name})
	err := b.withImage(ctx, img, func(source *disk, from label) error {
		if from.Reverting {
			return errHalfReverted(img)
		}
		to.Bytes, to.Stage = from.Bytes, "copy"
		err := b.locked(ctx, "", func() (err error) { // the volumes of a VM would contend for the same LUN
			to.Handle, err = b.Create(ctx, to)
			return err
		})
		if to.Handle == nil && ctx.Err() == nil {
			return problem.New(problem.Exhausted, "", "a snapshot of volume %s needs a free LUN: %s", img.Label, problem.From(err).Reason).
				WithRemedy("delete a snapshot or a volume, or ask an operator to add a LUN to the pool")
		} else if err != nil {
			return err
		}
		return b.withLabel(ctx, to, func(d *disk, l label) error {
			if l.State == stateReady {
				return nil
			}
			if err := d.copyFrom(ctx, source, l.Bytes, true, false); err != nil {
				return err
			}
			l.State, l.Stage, l.Time = stateReady, "", time.Now().Unix()
			return d.write(l)
		})
	})
	if err != nil && to.Handle[handleWWID] != "" {
		limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		return "", errors.Join(err, b.destroy(limited, to))
	}
	return to.Handle[handleWWID], err
}

// copyFrom makes the first size bytes of the data equal to those of source. blank is set if they are zero.
func (d *disk) copyFrom(ctx context.Context, source *disk, size int64, blank, thick bool) error {
	zeros := make([]byte, copyBytes)
	return withBuffer(2*copyBytes, func(buffer []byte) (err error) {
		data, old := buffer[:copyBytes], buffer[copyBytes:]
		for offset := int64(0); offset < size && err == nil; offset += copyBytes {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if _, err = source.ReadAt(data, dataOffset+offset); err == nil && !blank {
				_, err = d.ReadAt(old, dataOffset+offset)
			}
			switch {
			case err != nil || bytes.Equal(data, old):
			case bytes.Equal(data, zeros):
				err = d.erase(ctx, offset, offset+copyBytes, thick)
			default:
				_, err = d.WriteAt(data, dataOffset+offset)
				storage.Failpoint()
			}
		}
		if err != nil {
			return fmt.Errorf("copying LUN %s to %s: %w", source.wwid, d.wwid, err)
		}
		return nil
	})
}

// DeleteSnapshot implements storage.Snapshotter. Without a handle, it skips the LUNs that cannot be read.
func (b *Backend) DeleteSnapshot(ctx context.Context, img storage.Image, s storage.Snapshot) error {
	stored := imageOf(img, s)
	if s.Handle != "" {
		return b.releaseSnapshot(ctx, stored)
	}
	return b.releaseSnapshots(ctx, img, func(name string) bool { return name == s.Name })
}

// releaseSnapshots deletes those of an image's snapshots that match, including incomplete ones.
func (b *Backend) releaseSnapshots(ctx context.Context, img storage.Image, match func(name string) bool) (err error) {
	b.eachSnapshot(ctx, img, func(s storage.Snapshot, _ label) {
		if match(s.Name) {
			failure := b.releaseSnapshot(ctx, imageOf(img, s)) // also after an error
			err = cmp.Or(err, failure)
		}
	})
	return cmp.Or(err, context.Cause(ctx))
}

// releaseSnapshot refuses a snapshot that is attached, whose reader would see the LUN's next volume.
func (b *Backend) releaseSnapshot(ctx context.Context, stored storage.Image) error {
	return b.locked(ctx, stored.ID, func() error {
		if window.Exists(window.Prefix(b.pool.NodeID, stored.ID)) {
			return problem.New(problem.Conflict, "", "a backup or a copy is reading snapshot %s", stored.Label).WithRemedy("try again when it has finished")
		}
		return b.destroy(ctx, stored)
	})
}

// eachSnapshot calls visit with the labels of an image's snapshots, and returns the LUNs that it could read.
func (b *Backend) eachSnapshot(ctx context.Context, img storage.Image, visit func(storage.Snapshot, label)) (read []string) {
	_ = b.scan(ctx, b.wwids(), func(d *disk, labels []label) error {
		read = append(read, d.wwid)
		for _, l := range labels {
			if name, ok := strings.CutPrefix(l.ID, img.ID+separator); ok {
				visit(storage.Snapshot{Name: name, Handle: d.wwid}, l)
			}
		}
		return nil
	})
	return read
}

// Revert implements storage.Snapshotter. The volume cannot be attached until a revert has completed.
func (b *Backend) Revert(ctx context.Context, img storage.Image, s storage.Snapshot) error {
	return b.withImage(ctx, imageOf(img, s), func(source *disk, from label) error {
		return b.withImage(ctx, img, func(d *disk, l label) error {
			size := min(from.Bytes, l.Bytes)
			l.Reverting = true
			if err := d.write(l); err != nil {
				return err
			}
			if err := d.copyFrom(ctx, source, size, false, img.Thick); err != nil {
				return err
			}
			if err := d.erase(ctx, size, l.Bytes, img.Thick); err != nil {
				return err
			}
			l.Reverting = false
			return d.write(l)
		})
	})
}

func errHalfReverted(img storage.Image) error {
	return problem.New(problem.Conflict, "", "a revert of volume %s has not completed", img.Label).WithRemedy("revert it again")
}

// BeginCopy implements storage.Copier. It offers no target for a mirror, because QEMU would continue to write to
// the LUN after a restarted agent has freed it.
func (*Backend) BeginCopy(context.Context, storage.Image, int64) (string, error) { return "", nil }

// CommitCopy implements storage.Copier.
func (*Backend) CommitCopy(context.Context, storage.Image, string) error {
	return errors.ErrUnsupported
}

// CheckRevert implements storage.Copier.
func (b *Backend) CheckRevert(ctx context.Context, img storage.Image, s storage.Snapshot) error {
	_, err := b.Stat(ctx, imageOf(img, s))
	return err
}

// Survey implements storage.Surveyor. It lists incomplete copies too, so that they can be deleted, and assumes that
// a LUN which cannot be read still holds its snapshot.
func (b *Backend) Survey(ctx context.Context, img storage.Image) (survey storage.Survey, err error) {
	if survey.Usage, err = b.Stat(ctx, img); err != nil {
		return survey, err
	}
	survey.NextSnapshot = survey.Bytes
	add := func(s storage.Snapshot, l label) {
		survey.Snapshots = append(survey.Snapshots, storage.StoredSnapshot{Name: s.Name, Usage: storage.Usage{Bytes: l.Bytes, Used: l.Bytes}, Created: time.Unix(l.Time, 0)})
	}
	read := b.eachSnapshot(ctx, img, add)
	for _, s := range img.Snapshots {
		if !slices.Contains(read, s.Handle) {
			add(s, label{Bytes: survey.Bytes})
		}
	}
	return survey, context.Cause(ctx)
}
