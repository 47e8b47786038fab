package qemu

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
)

// copyDisk is a disk in a copy.
type copyDisk struct {
	name, path, format string
	kind               drivers.FileKind
	size, used         uint64
	// node and marks describe a writable disk, which QEMU copies.
	node  string
	marks []dirtyBitmap
	// stamp is set for an idle disk (copy_idle.go).
	stamp string
}

func (d copyDisk) isIdle() bool { return d.stamp != "" }

// file returns the name of the disk's file in a copy.
func (d copyDisk) file(format string) string {
	if format == drivers.FormatRaw {
		return d.name + ".raw"
	}
	return d.name + ".qcow2"
}

// liveDisks returns the VM's writable disks as QEMU reports them, without their paths.
func liveDisks(ctx context.Context, mon *qmp.Monitor) ([]copyDisk, error) {
	var nodes []struct {
		Name     string        `json:"node-name"`
		Driver   string        `json:"drv"`
		ReadOnly bool          `json:"ro"`
		Marks    []dirtyBitmap `json:"dirty-bitmaps"`
		Image    struct {
			Size uint64 `json:"virtual-size"`
			Used uint64 `json:"actual-size"`
		} `json:"image"`
	}
	if err := mon.Run(ctx, "query-named-block-nodes", map[string]bool{"flat": true}, &nodes); err != nil {
		return nil, err
	}
	var disks []copyDisk
	for _, n := range nodes {
		if name, ok := strings.CutPrefix(n.Name, machine.DiskID("")); ok && !n.ReadOnly {
			disks = append(disks, copyDisk{name: name, node: n.Name, format: n.Driver, size: n.Image.Size, used: n.Image.Used, marks: n.Marks})
		}
	}
	return disks, nil
}

// disksToCopy returns the disks that a request selects, in the order of compareDisks.
func (t *task) disksToCopy(ctx context.Context, mon *qmp.Monitor, req *drivers.CopyRequest) ([]copyDisk, error) {
	r, err := t.started()
	if err != nil {
		return nil, err
	}
	disks, err := liveDisks(ctx, mon)
	if err != nil {
		return nil, err
	}
	// Copies name disks, so they omit a file that a disk of the same name on other storage has replaced.
	add := func(d machine.AttachedDisk, kind drivers.FileKind, wanted bool) error {
		if i := slices.IndexFunc(disks, func(c copyDisk) bool { return c.name == d.Name }); i >= 0 {
			disks[i].path = cmp.Or(disks[i].path, d.Path)
		} else if wanted || req.Disk != "" {
			idle, err := idleDisk(d, kind)
			disks = append(disks, idle)
			return err
		}
		return nil
	}
	readOnly := req.ReadOnly || len(disks) == 0
	for _, d := range r.Machine.Disks() {
		if err := add(d, drivers.FileDisk, readOnly); err != nil {
			return nil, err
		}
	}
	for _, dir := range diskDirs(t.spec) {
		detached, err := detachedDisks(dir, r.Machine)
		for i := 0; i < len(detached) && err == nil; i++ {
			err = add(detached[i], drivers.FileDetached, req.Detached)
		}
		if err != nil {
			return nil, err
		}
	}
	for _, v := range r.Machine.Volumes() {
		if len(disks) == 0 || req.Disk == v.Disk {
			return nil, errOnlyVolumes(v)
		}
	}
	slices.SortFunc(disks, func(a, b copyDisk) int { return compareDisks(a.kind, b.kind, a.name, b.name) })
	return selectDisk(disks, req.Disk)
}

// compareDisks orders attached disks before detached ones, and each by name with "root" first.
func compareDisks(kindA, kindB drivers.FileKind, a, b string) int {
	key := func(name string) string {
		if name == "root" {
			return ""
		}
		return name
	}
	return cmp.Or(cmp.Compare(kindA, kindB), cmp.Compare(key(a), key(b)))
}

// selectDisk returns the named disk, or all disks if name is empty.
func selectDisk(disks []copyDisk, name string) ([]copyDisk, error) {
	var names []string
	for _, d := range disks {
		if d.name == name {
			return []copyDisk{d}, nil
		}
		names = append(names, d.name)
	}
	switch {
	case len(disks) == 0 && name == "":
		return nil, problem.New(problem.Unsupported, "disk", "the VM has no disk")
	case name != "":
		return nil, problem.New(problem.NotFound, "disk", "the VM has no disk %q", name).WithRemedy("use one of: %s", strings.Join(names, ", "))
	}
	return disks, nil
}
