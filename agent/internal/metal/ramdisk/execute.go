package ramdisk

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/berthd/berth/agent/internal/metal/disk"
	"github.com/berthd/berth/agent/internal/metal/image"
	"github.com/berthd/berth/agent/internal/metal/order"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
)

// task is the execution of one order.
type task struct {
	*machine
	order    *order.Order
	progress func(order.Progress)
	result   order.Result

	// Set by prepare.
	disks       map[order.DiskID]disk.Found
	writer      *image.Writer
	configDrive []byte
}

// execute runs an order. A rescue shell keeps running until ctx is cancelled.
func (m *machine) execute(ctx context.Context, o *order.Order, fetch image.Fetch, progress func(order.Progress)) *order.Result {
	t := &task{machine: m, order: o, progress: progress}
	err := t.prepare(ctx, fetch)
	if err == nil {
		err = t.run(ctx)
	}
	if err != nil {
		p := problem.From(err)
		t.result.Error, t.result.Remedy = p.Reason, p.Remedy
		t.result.Permanent = p.Kind == problem.Invalid || p.Kind == problem.NotFound
	}
	return &t.result
}

// prepare runs all read-only checks first, so that a rejected order changes nothing.
func (t *task) prepare(ctx context.Context, fetch image.Fetch) (err error) {
	o := t.order
	if o.BootID != t.hello.BootID {
		return problem.New(problem.Conflict, "", "the order is for another boot of the ramdisk")
	}
	if o.System != t.hello.System {
		return problem.New(problem.Invalid, "", "the order is for system %+v, but this is %+v", o.System, t.hello.System).
			WithRemedy("check the machine's boot MAC address, or run berth machine inspect if its mainboard was replaced")
	}
	t.disks = map[order.DiskID]disk.Found{}
	for _, c := range o.Clean {
		if !slices.Contains([]order.Method{order.Metadata, order.Discard, order.SecureErase}, c.Method) {
			return problem.New(problem.Invalid, "", "unknown cleaning method %q", c.Method).WithRemedy("rebuild the ramdisk with the conductor's version of berth")
		}
		if err := t.resolve(ctx, c.Disk); err != nil {
			return err
		}
	}
	if o.Deploy == nil {
		return nil
	}
	if err := t.resolve(ctx, o.Deploy.Disk); err != nil {
		return err
	}
	if t.configDrive, err = configPartition(o.Deploy, t.executable); err != nil {
		return err
	}
	need := o.Deploy.Image.Size
	if len(t.configDrive) > 0 {
		need += int64(len(t.configDrive)) + disk.ConfigOverhead
	}
	if need > o.Deploy.Disk.Size {
		return problem.New(problem.Invalid, "", "the disk with %s is too small: image and config drive need %d bytes", o.Deploy.Disk, need).
			WithRemedy("select a larger disk with root_disk, or use a smaller image")
	}
	t.writer, err = image.NewWriter(ctx, o.Deploy.Image, fetch)
	return err
}

// resolve finds a disk, and waits for it if its controller may still be scanning.
func (t *task) resolve(ctx context.Context, id order.DiskID) (err error) {
	for {
		t.disks[id], err = disk.Find(disk.Scan(t.root), id)
		if !problem.Is(err, problem.NotFound) || time.Since(t.started) >= t.diskWait {
			return err
		}
		if delay.Sleep(ctx, scanInterval) != nil {
			return ctx.Err()
		}
	}
}

// configPartition returns the contents of the config drive's partition.
func configPartition(d *order.Deploy, executable string) ([]byte, error) {
	if len(d.ConfigDrive) > order.MaxConfigDrive {
		return nil, problem.New(problem.Invalid, "", "the config drive has %d bytes, more than %d", len(d.ConfigDrive), order.MaxConfigDrive)
	}
	if !d.Agent {
		return d.ConfigDrive, nil
	}
	binary, err := os.ReadFile(executable)
	if err != nil {
		return nil, err
	}
	buffer := bytes.NewBuffer(make([]byte, order.MaxConfigDrive, order.MaxConfigDrive+len(binary)+4096))
	copy(buffer.Bytes(), d.ConfigDrive)
	archive := tar.NewWriter(buffer)
	if err := archive.WriteHeader(&tar.Header{Name: "berthd", Mode: 0o755, Size: int64(len(binary))}); err != nil {
		return nil, err
	}
	_, err = archive.Write(binary)
	err = errors.Join(err, archive.Close())
	return buffer.Bytes(), err
}

func (t *task) run(ctx context.Context) error {
	if t.order.ListenSeconds > 0 {
		t.progress(order.Progress{Stage: order.StageListening})
		t.neighbors.discover(ctx, t.started, time.Duration(t.order.ListenSeconds)*time.Second, t.flags, t.log)
		t.result.Neighbors = t.neighbors.list()
	}
	for _, c := range t.order.Clean {
		err := t.modify(ctx, c.Disk, func(d *disk.Device, partitions []disk.Extent) (string, error) {
			return d.Clean(ctx, c.Method, partitions, t.stage(order.StageCleaning, c.Disk))
		})
		if err != nil {
			return err
		}
	}
	if t.order.Deploy != nil {
		err := t.modify(ctx, t.order.Deploy.Disk, func(d *disk.Device, partitions []disk.Extent) (string, error) {
			return "wrote the image", t.deploy(ctx, d, partitions)
		})
		if err != nil {
			return err
		}
	}
	if t.order.ListDisks {
		t.progress(order.Progress{Stage: order.StageScanning})
		disks, notes, err := t.listDisks(ctx)
		if err != nil {
			return err
		}
		t.result.Disks, t.result.Notes = disks, append(notes, t.result.Notes...)
	}
	if t.order.Rescue {
		return startShell(ctx, t.log)
	}
	return nil
}

// stage reports the start of a stage, and returns the function that reports its progress.
func (t *task) stage(name string, id order.DiskID) func(done, total int64) {
	report := func(done, total int64) { t.progress(order.Progress{Stage: name, Disk: id, Done: done, Total: total}) }
	report(0, id.Size)
	return report
}

// modify opens a resolved disk for writing and calls change, which returns a note for the result.
// It is the only place that opens a disk for writing.
func (t *task) modify(ctx context.Context, id order.DiskID, change func(*disk.Device, []disk.Extent) (string, error)) error {
	// Erasing earlier disks can take hours, and the kernel reuses the name of a disk that was pulled.
	if err := errors.Join(ctx.Err(), t.resolve(ctx, id)); err != nil {
		return err
	}
	found := t.disks[id]
	d, err := disk.Open(found.File)
	if err != nil {
		return err
	}
	if !slices.Contains(t.result.Touched, id) {
		t.result.Touched = append(t.result.Touched, id)
	}
	note, err := change(d, found.Partitions)
	if closeErr := d.Close(); err == nil {
		err = closeErr
	}
	if err != nil {
		return fmt.Errorf("disk %s (%s): %w", found.Name, id, err)
	}
	t.result.Notes = append(t.result.Notes, fmt.Sprintf("%s (%s): %s", found.Name, id, note))
	return nil
}

func (t *task) deploy(ctx context.Context, d *disk.Device, partitions []disk.Extent) error {
	o := t.order.Deploy
	progress := t.stage(order.StageWriting, o.Disk)
	// Old signatures beyond the end of the image would reappear when the new partitions grow.
	if err := d.EraseMetadata(ctx, partitions); err != nil {
		return err
	}
	if err := t.writer.Write(ctx, d, o.Resume, progress); err != nil {
		return err
	}
	t.stage(order.StageConfig, o.Disk)
	return d.Finish(o.Image.Size, t.configDrive)
}
