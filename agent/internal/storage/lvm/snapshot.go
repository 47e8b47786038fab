package lvm

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
)

// mirrorPoll also bounds how long the kernel holds a workload's writes after the copy has failed.
const mirrorPoll = 500 * time.Millisecond

// PrepareSnapshot implements storage.Preparer. It mirrors an open volume, so that Snapshot only has to split the mirror.
func (b *Backend) PrepareSnapshot(ctx context.Context, img storage.Image, name string) (finish func(), _ error) {
	window := b.windowName(b.writer(img.ID))
	if findDevice(window) == "" {
		return func() {}, nil
	}
	unlock, err := locks.Lock(ctx, b.path(copyName(img.ID))) // otherwise sweep takes the mirror for a leftover
	if err != nil {
		return func() {}, err
	}
	finish = func() {
		defer unlock()
		b.abandonCopy(ctx, img.ID)
	}
	return finish, b.withLV(ctx, volumeName(img.ID), func(g *group, l *lv) error {
		if g.find(snapshotName(img.ID, name)) != nil {
			return nil
		}
		if err := b.beginCopy(ctx, g, l, name); err != nil {
			return err
		}
		return b.mirror(ctx, l, window)
	})
}

// beginCopy creates the LV for a snapshot.
func (b *Backend) beginCopy(ctx context.Context, g *group, l *lv, name string) error {
	if err := needWhole(l); err != nil {
		return err
	}
	if err := b.discardCopy(ctx, g, l.id()); err != nil {
		return err
	}
	if err := g.fits(l.size()); err != nil {
		return err
	}
	now, err := b.exclude(ctx, l, l.size(), sizeTag(l.size()), tag(tagName, name), tag(tagTime, strconv.FormatInt(time.Now().Unix(), 10)))
	if err != nil {
		return err
	}
	if now.size() != l.size() {
		return problem.New(problem.Unavailable, "", "another node has just grown the volume")
	}
	return needWhole(now)
}

// mirror sends a window's writes to the copy too, and waits until the kernel has copied the rest.
func (b *Backend) mirror(ctx context.Context, l *lv, window string) error {
	const regionSectors = 1 << 20 / sectorBytes
	if err := b.activate(ctx, l, shared); err != nil {
		return err
	}
	table := fmt.Sprintf("0 %d mirror core 2 %d sync 2 %s 0 %s 0 1 handle_errors", l.size()/sectorBytes, regionSectors, b.path(l.name), b.path(copyName(l.id())))
	if _, err := b.load(ctx, window, table, false); err != nil {
		return err
	}
	return delay.Until(ctx, mirrorPoll, func() (bool, error) {
		status, err := run(ctx, "dmsetup", "status", "--noflush", window)
		if err != nil {
			return false, err
		}
		return inSync(string(status))
	})
}

// inSync reads a mirror's status: "0 16384 mirror 2 254:1 254:3 8/8 1 AA 1 core".
func inSync(status string) (bool, error) {
	f := strings.Fields(status)
	if len(f) < 9 || f[2] != "mirror" || f[8] != "AA" {
		return false, problem.New(problem.Unavailable, "", "copying the volume has failed (device-mapper reports %q)", strings.TrimSpace(status))
	}
	done, total, _ := strings.Cut(f[6], "/")
	return done == total, nil
}

// discardCopy deletes a volume's unfinished snapshot, if it has one.
func (b *Backend) discardCopy(ctx context.Context, g *group, id string) error {
	copied, l := g.find(copyName(id)), g.find(volumeName(id))
	if copied == nil {
		return nil
	}
	if window := b.windowName(b.writer(id)); l != nil && findDevice(window).legs() > 1 {
		if _, err := b.load(ctx, window, b.linear(l), false); err != nil {
			return err
		}
	}
	if err := b.remove(ctx, copied.name); err != nil {
		return err
	}
	g.free, *copied = g.free+copied.bytes, lv{}
	return nil
}

// abandonCopy deletes the unfinished snapshot that this host is making, if there is one.
func (b *Backend) abandonCopy(ctx context.Context, id string) {
	if b.device(copyName(id)) == "" {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	if err := b.locked(ctx, volumeName(id), func(g *group) error { return b.discardCopy(ctx, g, id) }); err != nil {
		b.pool.Log.Warn("cannot delete an incomplete snapshot", "volume", id, "error", err)
	}
}

// Snapshot implements storage.Snapshotter. The copy gets the snapshot's name when it is complete.
func (b *Backend) Snapshot(ctx context.Context, img storage.Image, name string) (string, error) {
	defer b.abandonCopy(ctx, img.ID)
	return "", b.withLV(ctx, volumeName(img.ID), func(g *group, l *lv) (err error) {
		if g.find(snapshotName(img.ID, name)) != nil {
			return nil
		}
		if err = b.copyVolume(ctx, g, l, name); err == nil {
			err = flush(b.path(copyName(img.ID)))
		}
		if err == nil {
			err = b.lvm(ctx, "lvchange", "-an", b.ref(copyName(img.ID)))
		}
		if err != nil {
			return err
		}
		return b.lvm(ctx, "lvrename", b.ref(copyName(img.ID)), snapshotName(img.ID, name))
	})
}

// flush empties the LUN's write cache, which a mirror's copying does not do.
func flush(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return f.Sync()
}

// copyVolume leaves the volume's current content in its copy.
func (b *Backend) copyVolume(ctx context.Context, g *group, l *lv, name string) error {
	window := b.windowName(b.writer(l.id()))
	w, copied := findDevice(window), g.find(copyName(l.id()))
	if w.legs() < 2 || copied == nil || tag(tagName, copied.tags[tagName]) != tag(tagName, name) {
		if err := b.beginCopy(ctx, g, l, name); err != nil {
			return err
		}
		if w == "" {
			defer b.release(ctx, l.name)
			if err := b.activate(ctx, l, shared); err != nil {
				return err
			}
			return b.copyData(ctx, l, copyName(l.id()))
		}
		if err := b.mirror(ctx, l, window); err != nil {
			return err
		}
	}
	status, err := b.load(ctx, window, b.linear(l), false)
	if err != nil {
		return err
	}
	if done, err := inSync(status); !done {
		return cmp.Or[error](err, problem.New(problem.Unavailable, "", "the copy of the volume is incomplete"))
	}
	return nil
}

// copyData copies the content of an active LV to the start of another.
func (b *Backend) copyData(ctx context.Context, from *lv, to string) error {
	source := fmt.Sprintf(`json:{"driver":"raw","size":%d,"file":{"driver":"host_device","locking":"off","filename":%q}}`, from.size(), b.path(from.name))
	_, err := storage.Run(ctx, "qemu-img", "convert", "-n", "-T", "none", "-t", "none", "-O", "raw", source, b.path(to))
	return err
}

// DeleteSnapshot implements storage.Snapshotter. It fails while any host reads the snapshot.
func (b *Backend) DeleteSnapshot(ctx context.Context, img storage.Image, s storage.Snapshot) error {
	return b.locked(ctx, volumeName(img.ID), func(g *group) error {
		if c := g.find(copyName(img.ID)); c != nil && (s.Name == storage.TemporarySnapshot || tag(tagName, c.tags[tagName]) == tag(tagName, s.Name)) {
			if err := b.discardCopy(ctx, g, img.ID); err != nil {
				return err
			}
		}
		l := g.find(snapshotName(img.ID, s.Name))
		if l == nil {
			return nil
		}
		if v := g.find(volumeName(img.ID)); v != nil && v.tags[tagState] == stateReverting && s.Name != storage.TemporarySnapshot {
			return needWhole(v) // the snapshot may be the only complete content
		}
		return b.erase(ctx, l)
	})
}

// Revert implements storage.Snapshotter. The volume cannot be attached until a revert has completed.
func (b *Backend) Revert(ctx context.Context, img storage.Image, s storage.Snapshot) error {
	return b.withLV(ctx, volumeName(img.ID), func(_ *group, l *lv) error {
		return b.withLV(ctx, snapshotName(img.ID, s.Name), func(_ *group, from *lv) error {
			if err := needWhole(from); err != nil {
				return err
			}
			defer b.release(ctx, l.name)
			defer b.release(ctx, from.name)
			err := b.activate(ctx, l, exclusive)
			if err == nil {
				err = b.activate(ctx, from, shared)
			}
			if err == nil {
				err = b.setTag(ctx, l, tagState, stateReverting)
			}
			if err == nil {
				err = b.copyData(ctx, from, l.name)
			}
			if err == nil {
				err = b.zero(ctx, l.name, from.size(), l.size(), img.Thick)
			}
			if err != nil {
				return err
			}
			return b.setTag(ctx, l, tagState, "")
		})
	})
}

// Survey implements storage.Surveyor.
func (b *Backend) Survey(ctx context.Context, img storage.Image) (storage.Survey, error) {
	g, err := b.read(ctx)
	if err != nil {
		return storage.Survey{}, err
	}
	return g.survey(img)
}

// survey lists an unfinished snapshot as the temporary one, which the leader deletes if no backup needs it.
func (g *group) survey(img storage.Image) (storage.Survey, error) {
	l, err := g.need(imageName(img))
	if err != nil {
		return storage.Survey{}, err
	}
	survey := storage.Survey{Usage: storage.Usage{Bytes: l.size(), Used: l.size()}, NextSnapshot: l.size()}
	for _, s := range append(g.of(kindSnapshot, img.ID), g.of(kindCopy, img.ID)...) {
		name := s.tags[tagName]
		if s.kind() == kindCopy {
			name = storage.TemporarySnapshot
		}
		survey.Snapshots = append(survey.Snapshots, storage.StoredSnapshot{Name: name, Usage: storage.Usage{Bytes: s.size(), Used: s.bytes}, Created: time.Unix(s.number(tagTime), 0)})
	}
	return survey, nil
}
