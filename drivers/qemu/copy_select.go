package qemu

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/internal/query"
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
	// volume is set for a disk in a pool, which QEMU copies even if it is read-only.
	volume   *machine.AttachedVolume
	readOnly bool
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

// liveDisks returns the VM's own writable disks as QEMU reports them, without their paths.
func liveDisks(ctx context.Context, mon *qmp.Monitor) ([]copyDisk, error) {
	nodes, err := blockNodes(ctx, mon)
	return slices.DeleteFunc(nodes, func(d copyDisk) bool { return d.name == "" || d.readOnly }), err
}

// liveVolumes returns the VM's disks in pools.
func liveVolumes(ctx context.Context, mon *qmp.Monitor, m *machine.Machine) (disks []copyDisk, err error) {
	nodes, err := blockNodes(ctx, mon)
	if err != nil {
		return nil, err
	}
	for _, v := range m.Volumes() {
		mirrors, err := query.Jobs(ctx, mon, v.NodePrefix())
		if err != nil {
			return nil, err
		}
		i := slices.IndexFunc(nodes, func(d copyDisk) bool { return d.node == v.Node() })
		if i < 0 || slices.ContainsFunc(mirrors, func(j query.Job) bool { return j.Error == "" }) {
			return nil, problem.New(problem.Conflict, "", "volume %q is being moved or detached", v.Name).WithRemedy("try again when that has finished")
		}
		nodes[i].name, nodes[i].volume = v.Disk, v
		if v.Base != "" {
			nodes[i].used = min(nodes[i].used+usedBytes(v.Base), nodes[i].size)
		}
		disks = append(disks, nodes[i])
	}
	return disks, nil
}

// blockNodes returns all block nodes. Only those of the VM's own disks have a name.
func blockNodes(ctx context.Context, mon *qmp.Monitor) ([]copyDisk, error) {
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
		d := copyDisk{node: n.Name, format: n.Driver, size: n.Image.Size, used: n.Image.Used, marks: n.Marks, readOnly: n.ReadOnly}
		if name, ok := strings.CutPrefix(n.Name, machine.DiskID("")); ok {
			d.name = name
		}
		disks = append(disks, d)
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
	if req.Volumes != nil && (!req.Volumes.PreferOwn || len(r.Machine.Disks()) == 0) {
		volumes, err := liveVolumes(ctx, mon, r.Machine)
		if err != nil {
			return nil, err
		}
		volumes = slices.DeleteFunc(volumes, func(d copyDisk) bool {
			return slices.Contains(req.Volumes.Omit, d.name) || d.readOnly && d.name == recoveryDisk && req.Disk != d.name
		})
		all := req.ReadOnly || req.Disk != "" || len(disks) == 0 && !slices.ContainsFunc(volumes, func(d copyDisk) bool { return !d.readOnly })
		disks = append(disks, slices.DeleteFunc(volumes, func(d copyDisk) bool { return d.readOnly && !all })...)
	}
	// Copies name disks, so they omit a file that a disk of the same name on other storage has replaced.
	add := func(d machine.AttachedDisk, kind drivers.FileKind, wanted bool) error {
		if i := slices.IndexFunc(disks, func(c copyDisk) bool { return c.name == d.Name }); i >= 0 {
			if disks[i].volume == nil {
				disks[i].path = cmp.Or(disks[i].path, d.Path)
			}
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
	if len(disks) == 0 && len(r.Machine.Volumes()) > 0 {
		return nil, errNeedsTarget(r.Machine.Volumes()[0])
	}
	slices.SortFunc(disks, func(a, b copyDisk) int { return compareDisks(a.kind, b.kind, a.name, b.name) })
	return selectDisk(disks, req.Disk)
}

// recoveryDisk is the read-only volume that berth vm backup attach adds. Copies of the whole VM omit it.
const recoveryDisk = "recovery"

func errNeedsTarget(v *machine.AttachedVolume) error {
	return problem.New(problem.Unsupported, "place", "the VM has no disk that this backup can include: disk %q is volume %q", v.Disk, v.Name).
		WithRemedy("use a backup target, which an encrypted volume needs")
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
