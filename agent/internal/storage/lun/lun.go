// Package lun is the storage backend for existing iSCSI, NVMe-oF and Fibre Channel LUNs. Each LUN
// holds one volume, behind a label that names it. The backend writes only to LUNs that are blank or
// have its label. A snapshot is a copy on another LUN. The backend cannot fence another node.
package lun

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/window"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
)

// handleWWID is the key of a volume's LUN in its handle.
const handleWWID = "wwid"

// Backend implements storage.Backend.
type Backend struct {
	*Fabric
	pool storage.Pool
}

var (
	_ storage.Stager      = (*Backend)(nil)
	_ storage.Lister      = (*Backend)(nil)
	_ storage.Snapshotter = (*Backend)(nil)
	_ storage.Copier      = (*Backend)(nil)
	_ storage.Surveyor    = (*Backend)(nil)
)

// sysDir and devDir are where LUNs are found. Tests replace them.
var sysDir, devDir = "/sys", "/dev"

// New returns the backend of a pool, without accessing it.
func New(pool storage.Pool) (*Backend, error) { return newAt(pool, sysDir, devDir) }

func newAt(pool storage.Pool, sys, dev string) (*Backend, error) {
	if len(pool.Credentials) > 0 {
		return nil, problem.New(problem.Invalid, "credentials", "a pool of LUNs takes no credentials").WithRemedy("set CHAP secrets in /etc/iscsi/iscsid.conf on each node")
	}
	fabric, err := newFabric(pool.Spec.GetLun().GetTargets(), sys, dev)
	if err != nil {
		return nil, err
	}
	return &Backend{fabric, pool}, nil
}

// Capabilities implements storage.Backend.
func (*Backend) Capabilities() storage.Capabilities {
	return storage.Capabilities{Shared: true, Zeroed: true, ScarceSnapshots: true}
}

// errStop ends scan early.
var errStop = errors.New("stop")

// scan calls visit with each of the LUNs and its labels. It continues after a LUN that cannot be
// read, and returns that error unless visit returns one.
func (b *Backend) scan(ctx context.Context, wwids []string, visit func(*disk, []label) error) (unread error) {
	added, connectErr := b.Connect(ctx) // one path is enough
	if added {
		delay.Poll(ctx, scanTimeout, func() bool {
			return !slices.ContainsFunc(wwids, func(wwid string) bool { _, err := b.Device(wwid); return err != nil })
		})
	}
	for _, wwid := range wwids {
		path, err := b.Device(wwid)
		var d *disk
		if err == nil {
			d, err = openDisk(path, wwid)
		}
		if err != nil {
			unread = cmp.Or(unread, connectErr, err)
			continue
		}
		if labels, readErr := d.labels(); readErr != nil {
			unread = cmp.Or(unread, readErr)
		} else {
			err = visit(d, labels)
		}
		if d.Close(); err != nil {
			return err
		}
	}
	return unread
}

func (b *Backend) wwids() []string { return b.pool.Spec.GetLun().GetWwids() }

// candidates returns the LUNs that may hold an image. A crash can lose the handle of a complete image.
func (b *Backend) candidates(img storage.Image) []string {
	if wwid := img.Handle[handleWWID]; wwid != "" {
		return []string{wwid}
	}
	return b.wwids()
}

// withLabel calls do with the LUN that has the image's label. It returns NotFound only if it could
// read every LUN that might have it.
func (b *Backend) withLabel(ctx context.Context, img storage.Image, do func(*disk, label) error) error {
	var result error
	err := b.scan(ctx, b.candidates(img), func(d *disk, labels []label) error {
		i := slices.IndexFunc(labels, func(l label) bool { return l.ID == img.ID })
		if i < 0 {
			return nil
		}
		result = do(d, labels[i])
		return errStop
	})
	if errors.Is(err, errStop) {
		return result
	}
	return cmp.Or(err, notFound(img))
}

func notFound(img storage.Image) error {
	return problem.New(problem.NotFound, "", "no LUN of the pool holds volume %s", cmp.Or(img.Label, img.ID))
}

// withImage is like withLabel, but ignores another attempt's image.
func (b *Backend) withImage(ctx context.Context, img storage.Image, do func(*disk, label) error) error {
	return b.withLabel(ctx, img, func(d *disk, l label) error {
		if l.Stage != img.Stage || l.State != stateStaged && l.State != stateReady {
			return notFound(img)
		}
		return do(d, l)
	})
}

// Probe implements storage.Backend. The pool is usable while any LUN is.
func (b *Backend) Probe(ctx context.Context) (usage storage.Usage, err error) {
	err = b.scan(ctx, b.wwids(), func(d *disk, labels []label) error {
		if usage.Bytes += d.capacity(); len(labels) > 0 {
			usage.Used += d.capacity()
		}
		return nil
	})
	if usage.Bytes > 0 {
		return usage, nil
	}
	return usage, err
}

// List implements storage.Lister.
func (b *Backend) List(ctx context.Context) (ids []string, err error) {
	_ = b.scan(ctx, b.wwids(), func(_ *disk, labels []label) error { // Probe reports unreachable LUNs
		for _, l := range labels {
			if l.State == stateReady && !strings.Contains(l.ID, separator) {
				ids = append(ids, l.ID)
			}
		}
		return nil
	})
	return ids, ctx.Err()
}

// Create implements storage.Backend. It takes the smallest blank LUN that is large enough.
func (b *Backend) Create(ctx context.Context, img storage.Image) (map[string]string, error) {
	img.Handle = nil
	var handle map[string]string
	err := b.withLabel(ctx, img, func(d *disk, l label) error {
		if l.State == stateReady {
			handle = map[string]string{handleWWID: d.wwid}
			return nil
		}
		return release(ctx, d, l) // an earlier attempt
	})
	if handle != nil || err != nil && ctx.Err() != nil {
		return handle, err
	}
	need := max(img.Bytes, img.FinalBytes)
	var free []disk
	var refused []string
	unread := b.scan(ctx, b.wwids(), func(d *disk, labels []label) error {
		if len(labels) > 0 || d.capacity() < need {
			return nil
		}
		blank, err := d.isBlank()
		if blank {
			free = append(free, *d)
		} else {
			refused = append(refused, d.wwid)
		}
		return err
	})
	slices.SortStableFunc(free, func(a, b disk) int { return cmp.Compare(a.bytes, b.bytes) })
	for _, candidate := range free {
		won := false
		err := b.scan(ctx, []string{candidate.wwid}, func(d *disk, labels []label) (err error) {
			if len(labels) == 0 {
				won, err = claim(ctx, d, img)
			}
			return err
		})
		if won || err != nil {
			return map[string]string{handleWWID: candidate.wwid}, err
		}
	}
	switch {
	case len(free) > 0:
		return nil, problem.New(problem.Unavailable, "", "other volumes are claiming the pool's free LUNs")
	case len(refused) > 0:
		return nil, problem.New(problem.Conflict, "", "LUN %s already holds data, and no other free LUN has %d MiB", strings.Join(refused, ", "), (need+dataOffset)>>20).
			WithRemedy("add a LUN, or zero the first and last %d MiB of that one if its data is not needed", edgeBytes>>20)
	}
	if unread != nil {
		return nil, unread
	}
	return nil, storage.Full(fmt.Sprintf("no free LUN has %d MiB", (need+dataOffset)>>20))
}

// claim tries to reserve a blank LUN, and zeroes the image's range.
func claim(ctx context.Context, d *disk, img storage.Image) (bool, error) {
	l := label{ID: img.ID, Volume: img.Label, State: stateClaiming, Stage: img.Stage, Bytes: img.Bytes}
	if err := d.write(l); err != nil {
		return false, err
	}
	labels, err := d.labels()
	if err != nil || !slices.Contains(labels, l) {
		return false, err
	}
	if len(labels) > 1 {
		return false, d.write(label{ID: l.ID})
	}
	if err := d.erase(ctx, 0, img.Bytes, img.Thick); err != nil {
		return false, err
	}
	if l.State = stateStaged; img.Stage == "" {
		l.State = stateReady
	}
	return true, d.write(l)
}

// release erases an image and frees its LUN. A mere claim has written no data, and may have lost.
func release(ctx context.Context, d *disk, l label) error {
	if l.State != stateClaiming {
		l.State = stateErasing
		if err := d.write(l); err != nil {
			return err
		}
		if err := d.erase(ctx, 0, min(l.Bytes, d.capacity()), false); err != nil {
			return err
		}
	}
	return d.write(label{ID: l.ID})
}

// Commit implements storage.Stager.
func (b *Backend) Commit(ctx context.Context, img storage.Image) error {
	return b.withImage(ctx, img, func(d *disk, l label) error {
		l.State, l.Stage = stateReady, ""
		return d.write(l)
	})
}

// Relabel implements storage.Labeler.
func (b *Backend) Relabel(ctx context.Context, img storage.Image) error {
	return b.withImage(ctx, img, func(d *disk, l label) error {
		l.Volume = img.Label
		return d.write(l)
	})
}

// Stat implements storage.Backend.
func (b *Backend) Stat(ctx context.Context, img storage.Image) (usage storage.Usage, err error) {
	err = b.withImage(ctx, img, func(_ *disk, l label) error {
		usage.Bytes = l.Bytes
		return nil
	})
	return usage, err
}

// Grow implements storage.Backend. A volume grows up to the size of its LUN.
func (b *Backend) Grow(ctx context.Context, img storage.Image) error {
	for _, wwid := range b.candidates(img) {
		b.Rescan(wwid)
	}
	return b.withImage(ctx, img, func(d *disk, l label) error {
		if img.Bytes > d.capacity() {
			return problem.New(problem.Exhausted, "size", "LUN %s has room for only %d MiB", d.wwid, d.capacity()>>20).WithRemedy("extend the LUN on the array")
		}
		if from := l.Bytes; from < img.Bytes {
			l.Bytes = img.Bytes
			if err := d.erase(ctx, from, l.Bytes, img.Thick); err != nil {
				return err
			}
			if err := d.write(l); err != nil {
				return err
			}
		}
		return window.Grow(window.Prefix(b.pool.NodeID, img.ID), l.Bytes)
	})
}

// Destroy implements storage.Backend.
func (b *Backend) Destroy(ctx context.Context, img storage.Image) error {
	if img.Stage == "" {
		for _, s := range img.Snapshots { // fails if its LUN cannot be read
			if err := b.DeleteSnapshot(ctx, img, s); err != nil {
				return err
			}
		}
		if err := b.releaseSnapshots(ctx, img, func(string) bool { return true }); err != nil {
			return err
		}
	}
	return b.destroy(ctx, img)
}

// destroy frees the LUN of a volume or of a snapshot.
func (b *Backend) destroy(ctx context.Context, img storage.Image) error {
	err := b.withLabel(ctx, img, func(d *disk, l label) error {
		if img.Stage != "" && l.Stage != img.Stage {
			return nil // another attempt has replaced this one
		}
		return release(ctx, d, l)
	})
	if problem.Is(err, problem.NotFound) {
		return nil
	}
	return err
}

// Attach implements storage.Backend.
func (b *Backend) Attach(ctx context.Context, img storage.Image, use storage.Use) (device storage.Device, err error) {
	img = imageOf(img, use.Snapshot)
	attach := func(d *disk, l label) (err error) {
		if l.Reverting {
			return errHalfReverted(img)
		}
		w := window.Window{Name: window.Name(b.pool.NodeID, img.ID, use.Dir), Device: d.Name(), Offset: dataOffset, Bytes: l.Bytes, ReadOnly: use.ReadOnly || use.Snapshot.Name != ""}
		if l.Bytes > d.capacity() {
			b.Rescan(d.wwid) // another node has grown the volume
			return problem.New(problem.Unavailable, "", "LUN %s is smaller than its volume on this node", d.wwid)
		}
		device.Path, err = w.Open()
		return err
	}
	err = b.locked(ctx, img.ID, func() error { return b.withImage(ctx, img, attach) })
	return device, err
}

// Detach implements storage.Backend.
func (b *Backend) Detach(_ context.Context, img storage.Image, use storage.Use) error {
	return window.Close(window.Name(b.pool.NodeID, imageOf(img, use.Snapshot).ID, use.Dir))
}
