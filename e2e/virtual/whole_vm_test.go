package virtual

import (
	"context"
	"encoding/json"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// wholeVM is a poolVM that can be stopped, changed, snapshotted and backed up. It knows only VMs of the kind vm.
type wholeVM struct {
	poolVM
	// volumes has the []drivers.Volume of each task. It outlives the agent, as QEMU does.
	volumes *sync.Map
}

func (d wholeVM) Info() drivers.Info {
	info := d.poolVM.Info()
	info.Capabilities = append(info.Capabilities, drivers.CapStopped, drivers.CapUpdate, drivers.CapSnapshot, drivers.CapCopy)
	return info
}

func (d wholeVM) Probe(ctx context.Context) (*berthv1.DriverInfo, error) {
	info, err := d.poolVM.Probe(ctx)
	info.Capabilities, info.Attributes["accel"] = nil, "kvm"
	for _, c := range d.Info().Capabilities {
		info.Capabilities = append(info.Capabilities, string(c))
	}
	return info, err
}

func (d wholeVM) Start(ctx context.Context, t *drivers.Task) (*drivers.Handle, error) {
	d.volumes.Store(t.ID, t.Volumes)
	return d.poolVM.Start(ctx, t)
}

func (d wholeVM) Update(_ context.Context, t *drivers.Task) error {
	d.volumes.Store(t.ID, t.Volumes)
	return nil
}

// disksOf returns the disks of a task by name.
func disksOf(volumes *sync.Map, task string) map[string]*guestDisk {
	stored, _ := volumes.Load(task)
	all, _ := stored.([]drivers.Volume)
	disks := map[string]*guestDisk{}
	for _, v := range all {
		var options struct{ Filename string }
		_ = json.Unmarshal([]byte(v.Blockdev), &options) // reading the disk fails without a path
		_, name, _ := strings.Cut(v.Name, ".")
		disks[name] = &guestDisk{task: task, volume: v.ID, path: options.Filename}
	}
	return disks
}

// slowly calls do between two pauses, in which a daemon can crash.
func slowly(do func() error) error {
	time.Sleep(50 * time.Millisecond)
	defer time.Sleep(50 * time.Millisecond)
	return do()
}

func (wholeVM) SnapshotWith(_ context.Context, _ string, _ *drivers.SnapshotRequest, with *drivers.SnapshotVolumes) (bool, error) {
	return false, slowly(func() error { return with.Take(false) })
}

func (wholeVM) RevertWith(_ context.Context, _, _ string, _ bool, _ drivers.Devices, commit *drivers.Commit, replace func() error) error {
	return replaceDisks(commit, replace)
}

func (wholeVM) RestoreWith(_ context.Context, _ string, _ []drivers.DiskLayers, commit *drivers.Commit, replace func() error) error {
	return replaceDisks(commit, replace)
}

func replaceDisks(commit *drivers.Commit, replace func() error) error {
	if err := slowly(commit.Write); err != nil {
		return err
	}
	return slowly(replace)
}

func (wholeVM) SnapshotParts(context.Context, string) (map[string]drivers.SnapshotPart, error) {
	return map[string]drivers.SnapshotPart{}, nil
}

func (d wholeVM) DiskLineage(_ context.Context, id string) (string, error) {
	_, volume, _ := strings.Cut(disksOf(d.volumes, id)["root"].volume, "/")
	return volume, nil
}

func (d wholeVM) ReadDisks(_ context.Context, id string, req *drivers.ReadRequest, read func(*drivers.Instant) error) error {
	instant := &drivers.Instant{At: time.Now()}
	for name, disk := range disksOf(d.volumes, id) {
		info, err := os.Stat(disk.path)
		if err != nil {
			return err
		}
		view := &drivers.DiskView{DiskFile: drivers.DiskFile{Disk: name, File: name + ".raw", Size: uint64(info.Size())}, VolumeID: disk.volume, Reason: "no writes are tracked"}
		view.Open = func(context.Context) (drivers.DiskData, error) { return os.Open(disk.path) }
		req.Track(view)
		instant.Disks = append(instant.Disks, view)
	}
	return slowly(func() error { return read(instant) })
}

var (
	_ drivers.VolumeSnapshotter = wholeVM{}
	_ drivers.DiskReader        = wholeVM{}
)
