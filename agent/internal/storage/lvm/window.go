package lvm

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/problem"
)

const (
	sectorBytes = 512
	// releaseTimeout limits the undoing of a step, which may hang with the LUN.
	releaseTimeout = time.Minute
)

// device is the sysfs directory of a device-mapper device, or "" if there is none. Reading it never touches the LUN.
type device string

// devices returns the devices whose names start with prefix, by the rest of their names.
func devices(prefix string) map[string]device {
	found := map[string]device{}
	all, _ := filepath.Glob("/sys/block/dm-*")
	for _, dir := range all {
		if rest, ok := strings.CutPrefix(device(dir).name(), prefix); ok {
			found[rest] = device(dir)
		}
	}
	return found
}

// findDevice scans all devices only if the device's node is missing or stale, because Check runs every second.
func findDevice(name string) device {
	var node unix.Stat_t
	if unix.Stat("/dev/mapper/"+name, &node) == nil {
		if d := device(fmt.Sprint("/sys/block/dm-", unix.Minor(node.Rdev))); d.name() == name {
			return d
		}
	}
	return devices(name)[""]
}

// device returns the device of an active LV.
func (b *Backend) device(name string) device {
	return findDevice(b.vg + "-" + strings.ReplaceAll(name, "-", "--"))
}

func (d device) attribute(name string) string {
	text, _ := os.ReadFile(filepath.Join(string(d), name)) // removed meanwhile
	return strings.TrimSpace(string(text))
}

func (d device) name() string { return d.attribute("dm/name") }

func (d device) bytes() int64 {
	sectors, _ := strconv.ParseInt(d.attribute("size"), 10, 64)
	return sectors * sectorBytes
}

func (d device) related(relation string) (all []device) {
	if d == "" {
		return nil
	}
	entries, _ := os.ReadDir(filepath.Join(string(d), relation))
	for _, e := range entries {
		all = append(all, device("/sys/block/"+e.Name()))
	}
	return all
}

func (d device) holders() []device { return d.related("holders") }

// legs returns 1 for a linear window, 2 for a mirror, and 0 for one that is missing or fails all I/O.
func (d device) legs() int { return len(d.related("slaves")) }

// windowName returns the name of a writer's window, or of the one with another key. host.sh derives it too.
func (b *Backend) windowName(key string) string { return b.vg + "." + key }

// writer returns the name of this node's writer LV.
func (b *Backend) writer(id string) string { return writerName(id, b.pool.NodeID) }

// attachment returns the LV that an attachment shows, its window, and its writer LV or "". No other attempt
// uses a staged image, so it needs none. An exclusive reader has one to keep writers out.
func (b *Backend) attachment(img storage.Image, use storage.Use) (name, window, writer string) {
	if name = imageName(img); use.Snapshot.Name != "" {
		name = snapshotName(img.ID, use.Snapshot.Name)
	} else if (!use.ReadOnly || use.Exclusive) && img.Stage == "" {
		return name, b.windowName(b.writer(img.ID)), b.writer(img.ID)
	}
	return name, b.windowName("x." + img.ID + "." + shortHash(use.Dir)), ""
}

func (b *Backend) linear(l *lv) string {
	return fmt.Sprintf("0 %d linear %s 0", l.size()/sectorBytes, b.path(l.name))
}

// load creates a window or replaces its table, and returns the old table's last status. It refuses a window that was cut off.
func (b *Backend) load(ctx context.Context, window, table string, readOnly bool) (string, error) {
	args := []string{scriptFile, "load", b.vg, window, table}
	if readOnly {
		args = append(args, "--readonly")
	}
	out, err := run(ctx, "sh", args...)
	return string(out), err
}

// Attach implements storage.Backend.
func (b *Backend) Attach(ctx context.Context, img storage.Image, use storage.Use) (storage.Device, error) {
	name, window, writer := b.attachment(img, use)
	err := b.withLV(ctx, name, func(g *group, l *lv) (err error) {
		if writer != "" {
			if g, err = b.claim(ctx, g, img.ID, use.Exclusive); err != nil {
				return err
			}
			if l, err = g.need(name); err != nil { // an earlier writer may have changed it
				return err
			}
		}
		if err := needWhole(l); err != nil {
			return err
		}
		if err := b.activate(ctx, l, shared); err != nil {
			return err
		}
		_, err = b.load(ctx, window, b.linear(l), use.ReadOnly || use.Snapshot.Name != "")
		return err
	})
	if err != nil {
		return storage.Device{}, err
	}
	return storage.Device{Path: "/dev/" + filepath.Base(string(findDevice(window)))}, nil
}

func needWhole(l *lv) error {
	switch l.tags[tagState] {
	case stateReverting:
		return problem.New(problem.Conflict, "", "a revert of volume %s has not completed", l.tags[tagName]).WithRemedy("revert it again")
	case stateDeleting:
		return problem.New(problem.Conflict, "", "%s is partly deleted", l.tags[tagName]).WithRemedy("delete it again")
	}
	return nil
}

// Detach implements storage.Backend. It succeeds without the LUN.
func (b *Backend) Detach(ctx context.Context, img storage.Image, use storage.Use) error {
	name, window, writer := b.attachment(img, use)
	unlock, err := locks.Lock(ctx, b.path(name))
	if err != nil {
		return err
	}
	defer unlock()
	if w := findDevice(window); w != "" {
		deactivated := writer != "" && w.legs() > 0 && b.device(writer) == ""
		if _, err := run(ctx, "dmsetup", "remove", "--verifyudev", "--retry", window); err != nil {
			return err
		}
		if deactivated { // by another program, which may have left the lock
			_ = b.remove(ctx, writer) // the next attachment on this node repeats it
		}
	}
	if b.release(ctx, name); writer != "" {
		b.release(ctx, copyName(img.ID))
		b.release(ctx, writer)
	}
	return nil
}

// growWindows extends this host's windows on an LV to its size.
func (b *Backend) growWindows(ctx context.Context, l *lv) error {
	for _, w := range b.device(l.name).holders() {
		if !strings.HasPrefix(w.name(), b.windowName("")) || w.bytes() >= l.size() {
			continue
		}
		if err := b.activate(ctx, l, shared); err != nil {
			return err
		}
		if _, err := b.load(ctx, w.name(), b.linear(l), w.attribute("ro") == "1"); err != nil {
			return err
		}
	}
	return nil
}

// Check implements storage.Checker.
func (b *Backend) Check(_ context.Context, img storage.Image, use storage.Use, _ []string) error {
	_, window, writer := b.attachment(img, use)
	held := writer == "" || b.device(writer) != "" // read first, because a fence releases the writer last
	connected := findDevice(window).legs() > 0
	if connected && held {
		return nil
	}
	if _, err := os.Stat(b.file(killedFile)); err == nil {
		return fmt.Errorf("%w: the node could not renew its lease on LUN %s", storage.ErrLost, b.wwid)
	}
	if connected {
		return fmt.Errorf("%w: another program has deactivated %s, without which the node cannot be fenced", storage.ErrLost, b.ref(writer))
	}
	return fmt.Errorf("%w: the node was fenced", storage.ErrLost)
}
