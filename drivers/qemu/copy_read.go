package qemu

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/image"
	"github.com/berthd/berth/drivers/qemu/internal/query"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/drivers/qemu/sock"
	"github.com/berthd/berth/internal/engine/nbd"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
)

// ReadDisks uses image fleecing. Before the guest overwrites a block, a backup job copies it to an overlay
// of the disk, so the overlay keeps showing one instant. QEMU serves the overlays over NBD. The guest never
// waits for the reader, and is unaffected if the agent dies.

const (
	// changesBitmap is a frozen copy of a mark, on an overlay.
	changesBitmap = "changes"
	// overlayKey is the secret that encrypts the overlays of encrypted volumes.
	overlayKey = copyName + "key"
	nbdSocket  = "nbd.sock"
)

// diskRead is one call of ReadDisks.
type diskRead struct {
	t   *task
	mon *qmp.Monitor
	req *drivers.ReadRequest
	// actions is the transaction that defines the instant. exports are added after it.
	actions []any
	exports []map[string]any
	// hasKey is set once QEMU has overlayKey.
	hasKey bool
}

// encryptedOverlays caches a VM's empty encrypted overlays, because qemu-img takes seconds to create one.
type encryptedOverlays struct {
	// key is random, and only in memory.
	key    string
	bySize map[uint64][]byte
}

// create writes an empty overlay to path.
func (o *encryptedOverlays) create(ctx context.Context, path string, size uint64) (err error) {
	if o.key == "" {
		o.key, o.bySize = rand.Text(), map[uint64][]byte{}
	}
	if content := o.bySize[size]; content != nil {
		return os.WriteFile(path, content, 0o600)
	}
	if err := image.CreateEncrypted(ctx, path, int64(size), o.key); err != nil {
		return err
	}
	content, err := os.ReadFile(path)
	if err == nil {
		o.bySize[size] = content
	}
	return err
}

// ReadDisks implements drivers.DiskReader.
func (d *Driver) ReadDisks(ctx context.Context, id string, req *drivers.ReadRequest, read func(*drivers.Instant) error) error {
	t, err := d.task(id)
	if err != nil {
		return err
	}
	release, err := t.lockDisks()
	if err != nil {
		return err
	}
	defer release()
	if t.stopped() && req.Volume != "" { // its pool serves it better, because no mark would last
		return errStopped()
	}
	if err := t.finishInterrupted(ctx); err != nil {
		return err
	}
	mon, closeDisks, err := t.openDisks(ctx)
	if err != nil {
		return err
	}
	defer closeDisks()
	if err := cancelCopyJobs(ctx, mon); err != nil { // left by a crashed agent
		return asProblem(ctx, err)
	}
	r := &diskRead{t: t, mon: mon, req: req}
	instant, err := r.begin(ctx)
	if err = asProblem(ctx, err); err == nil {
		err = r.whileSpace(ctx, func() error { return read(instant) })
	}
	return t.endCopy(ctx, mon, err)
}

func (r *diskRead) begin(ctx context.Context) (*drivers.Instant, error) {
	whole, instant := r.req.Volume == "", &drivers.Instant{}
	selection := &drivers.CopyRequest{Dir: r.req.Dir, ReadOnly: whole, Detached: whole, Volumes: &drivers.CopyVolumes{}, Snapshots: r.req.Snapshots}
	disks, err := r.t.disksToCopy(ctx, r.mon, selection)
	if err != nil {
		return nil, err
	}
	disks = slices.DeleteFunc(disks, func(d copyDisk) bool { return !whole && (d.volume == nil || d.volume.Name != r.req.Volume) })
	if len(disks) == 0 {
		return nil, problem.New(problem.NotFound, "volume", "the VM has no disk on volume %q", r.req.Volume)
	}
	idle, files := &idleCopier{t: r.t, req: selection, format: "raw", instant: instant}, &drivers.Copy{}
	for _, d := range disks {
		if d.isIdle() {
			err = idle.addDisk(ctx, files, d, nil)
		} else {
			err = r.addOverlay(ctx, d, instant)
		}
		if err != nil {
			return nil, err
		}
	}
	state, hasStateVolume := &vmState{}, false
	err = r.t.atInstant(ctx, r.req.Consistent, func() (err error) {
		if instant.At = time.Now(); whole {
			hasStateVolume = stateVolumeOf(r.t.latest) != nil
			state, err = currentVMState(r.t.spec)
		}
		if err != nil || len(r.actions) == 0 {
			return err
		}
		return r.mon.Run(ctx, "transaction", map[string]any{"actions": r.actions}, nil)
	})
	if err == nil && whole {
		err = addState(ctx, files, state, disks, idle)
	}
	if err == nil && (len(state.Files) > 0 || hasStateVolume) {
		err = addFirmware(instant, state)
	}
	if instant.Files = files.Files; err != nil {
		return nil, err
	}
	return instant, r.serve(ctx)
}

// addFirmware adds the content of a state volume that holds state.
func addFirmware(instant *drivers.Instant, state *vmState) error {
	payload, err := packFiles(state.Files, state.Hardware)
	if err != nil {
		return err
	}
	sum := sha256.Sum256(payload)
	view := &drivers.DiskView{DiskFile: drivers.DiskFile{File: "firmware-state", Size: 2 * slotBytes, Kind: drivers.FileFirmware}, Stamp: hex.EncodeToString(sum[:])}
	view.Open = func(context.Context) (drivers.DiskData, error) {
		content := make([]byte, view.Size)
		copy(content[slotBytes:], (&slot{generation: 1, writer: writerID(sum[:]), payload: payload}).encode())
		return memoryDisk{bytes.NewReader(content)}, nil
	}
	instant.Disks = append(instant.Disks, view)
	return nil
}

type memoryDisk struct{ *bytes.Reader }

func (memoryDisk) Close() error { return nil }

// addOverlay prepares the view of a disk that QEMU has open.
func (r *diskRead) addOverlay(ctx context.Context, d copyDisk, instant *drivers.Instant) error {
	node, bitmap := fmt.Sprintf("%s%d", copyName, len(r.exports)), ""
	view := &drivers.DiskView{DiskFile: drivers.DiskFile{Disk: d.name, File: d.file(drivers.FormatRaw), Size: d.size}}
	if d.volume != nil {
		view.VolumeID = d.volume.ID
	}
	if err := r.createOverlay(ctx, d, node); err != nil {
		return err
	}
	// The job comes first, because it holds the guest's writes back until the transaction ends.
	r.act("blockdev-backup", map[string]any{"job-id": copyJob("", len(r.exports)), "device": d.node, "target": node, "sync": "none", "auto-dismiss": false})
	export := map[string]any{"type": "nbd", "id": node, "node-name": node}
	if d.isReadOnlyVolume() {
		view.Reason = fmt.Sprintf(readOnlyReason, d.name)
	} else if since, err := r.mark(ctx, d, view); err != nil {
		return err
	} else if since != "" {
		bitmap, export["bitmaps"] = changesBitmap, []string{changesBitmap}
		r.act("block-dirty-bitmap-add", map[string]any{"node": node, "name": bitmap, "disabled": true})
		r.act("block-dirty-bitmap-merge", map[string]any{"node": node, "target": bitmap, "bitmaps": []any{map[string]string{"node": d.node, "name": since}}})
		view.Changes = func(emit func(offset, length int64) error) error {
			c, err := r.connect(ctx, node, nbd.DirtyBitmap+bitmap)
			if err != nil {
				return err
			}
			defer c.Close()
			return c.Dirty(emit)
		}
	}
	view.Check = func() error { return r.checkJobs(ctx) }
	view.Open = func(ctx context.Context) (drivers.DiskData, error) {
		c, err := r.connect(ctx, node, "")
		return overlayData{c, func() (nbdConn, error) { return r.connect(ctx, node, nbd.Allocation) }}, err
	}
	r.exports, instant.Disks = append(r.exports, export), append(instant.Disks, view)
	return nil
}

func (r *diskRead) act(command string, args map[string]any) {
	r.actions = append(r.actions, map[string]any{"type": command, "data": args})
}

// mark applies the request's marks to a disk. It returns the bitmap with the requested changes, or "".
func (r *diskRead) mark(ctx context.Context, d copyDisk, view *drivers.DiskView) (since string, err error) {
	marks, prefix := r.req.Track(view), seriesPrefix+r.req.Series+"."
	for _, m := range d.marks {
		switch name, ours := cutMark(m.Name, prefix); {
		case !ours:
		case name == marks.Since && m.usable():
			since, view.ChangedBytes = m.Name, m.Bytes
		case !slices.Contains(marks.Keep, name) || m.Inconsistent:
			if err := removeMark(ctx, r.mon, d.node, m.Name); err != nil {
				return "", err
			}
		}
	}
	if since == "" {
		view.Reason = fmt.Sprintf("the changes to disk %s are unknown: it was restarted, moved, reverted or restored", d.name)
	}
	r.act("block-dirty-bitmap-add", map[string]any{"node": d.node, "name": markName(prefix + marks.New), "persistent": d.keepsMarks()})
	return since, nil
}

// createOverlay adds an empty overlay of a disk to QEMU. Its file has no name afterwards.
func (r *diskRead) createOverlay(ctx context.Context, d copyDisk, node string) (err error) {
	path, options := filepath.Join(r.req.Dir, node), map[string]any{"backing": d.node, "detect-zeroes": "off"}
	defer os.Remove(path)
	if d.format != "luks" {
		err = image.Create(ctx, path, "qcow2", int64(d.size), "")
	} else {
		options["encrypt"] = map[string]string{"format": "luks", "key-secret": overlayKey}
		if err = r.t.overlays.create(ctx, path, d.size); err == nil && !r.hasKey {
			r.hasKey, err = true, r.mon.Run(ctx, "object-add", map[string]string{"qom-type": "secret", "id": overlayKey, "data": r.t.overlays.key}, nil)
		}
	}
	if err != nil {
		return err
	}
	return addTarget(ctx, r.mon, node, "qcow2", path, options)
}

type nbdConn struct {
	*nbd.Client
	close func() error
}

func (c nbdConn) Close() error { return c.close() }

// overlayData is the content of an overlay.
type overlayData struct {
	nbdConn
	connectStatus func() (nbdConn, error)
}

// Allocated is described at drivers.DiskData. QEMU checks the overlay and then the disk, so it misses a block that
// the guest discards in between. The overlay has that block by then, and the second pass finds it.
func (o overlayData) Allocated(emit func(offset, length int64) error) error {
	c, err := o.connectStatus()
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.NonZero(emit); err != nil {
		return err
	}
	return c.NonZero(emit)
}

func (r *diskRead) connect(ctx context.Context, export, metadata string) (nbdConn, error) {
	conn, err := sock.Dial(ctx, r.req.Dir, nbdSocket)
	if err != nil {
		return nbdConn{}, unavailable("reading a disk", err)
	}
	release, err := r.t.holdOpen(conn)
	if err != nil {
		return nbdConn{}, unavailable("reading a disk", errors.Join(err, conn.Close()))
	}
	disconnect := sync.OnceValue(func() error { defer release(); return conn.Close() })
	stop := context.AfterFunc(ctx, func() { _ = disconnect() })
	c := nbdConn{close: func() error { stop(); return disconnect() }}
	if c.Client, err = nbd.Connect(conn, export, metadata); err != nil {
		return nbdConn{}, unavailable("reading a disk", errors.Join(err, c.close()))
	}
	return c, nil
}

// serve exports the overlays on a socket in the request's directory, which only the agent can enter.
func (r *diskRead) serve(ctx context.Context) error {
	if len(r.exports) == 0 {
		return nil
	}
	f, err := listenIn(r.req.Dir, nbdSocket)
	if err != nil {
		return unavailable("creating a socket for the disks", err)
	}
	defer f.Close()
	if err := r.mon.RunWithFile(ctx, "getfd", map[string]string{"fdname": nbdSocket}, f, nil); err != nil {
		return err
	}
	err = r.mon.Run(ctx, "nbd-server-start", map[string]any{"addr": map[string]any{"type": "fd", "data": map[string]string{"str": nbdSocket}}}, nil)
	for i := 0; i < len(r.exports) && err == nil; i++ {
		err = r.mon.Run(ctx, "block-export-add", r.exports[i], nil)
	}
	return err
}

// listenIn returns a listening socket in a directory whose path may be too long for a socket address.
func listenIn(dir, name string) (*os.File, error) {
	d, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	l, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: fmt.Sprintf("/proc/self/fd/%d/%s", d.Fd(), name)})
	if err != nil {
		return nil, err
	}
	defer l.Close()
	l.SetUnlinkOnClose(false)
	return l.File()
}

// whileSpace calls read, and ends the views before their overlays fill the file system. A failed write to
// an overlay would pause the guest.
func (r *diskRead) whileSpace(ctx context.Context, read func() error) error {
	watching, stop := context.WithCancel(ctx)
	full := make(chan error, 1)
	go func() {
		defer close(full)
		for delay.Sleep(watching, 100*time.Millisecond) == nil {
			if free, err := freeBytes(r.req.Dir); err == nil && free < reservedBytes {
				_ = cancelCopyJobs(ctx, r.mon) // endCopy tries again
				full <- problem.New(problem.Exhausted, "", "the node has less than %d MiB free for the blocks that the guest overwrites during a backup", reservedBytes>>20).
					WithRemedy("free some space in the agent's data directory")
				return
			}
		}
	}()
	err := read()
	stop()
	if fullErr := <-full; fullErr != nil {
		return fullErr
	}
	return err
}

// checkJobs fails unless every overlay has shown the same instant throughout.
func (r *diskRead) checkJobs(ctx context.Context) error {
	jobs, err := query.Jobs(ctx, r.mon, copyName)
	if err == nil && (len(jobs) != len(r.exports) || slices.ContainsFunc(jobs, func(j query.Job) bool { return j.Concluded() || j.Error != "" })) {
		return problem.New(problem.Unavailable, "", "QEMU stopped preserving the disks while they were being read").WithRemedy("try again")
	}
	return asProblem(ctx, err)
}
