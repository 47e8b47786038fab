package ceph

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/storage/persist"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// build creates the daemons' directories that are missing, and deletes those of removed OSDs. Each
// step can be repeated after a crash.
func (h *Host) build(ctx context.Context, m *berthv1.CephMember) error {
	var errs []error
	step := func(key string, err error) {
		errs = append(errs, h.note(key, err))
		h.tasks.Add(taskSupervise)
	}
	if m.GetMonitor() {
		step("monitor", h.create("mon", func(dir string) error { return h.formatMonitor(ctx, m, dir) }))
		step("manager", h.create("mgr", func(dir string) error {
			_, err := h.client().ceph(ctx, "auth", "get-or-create", "mgr."+m.GetHost(), "mon", "allow profile mgr", "osd", "allow *", "mds", "allow *", "-o", filepath.Join(dir, "keyring"))
			return err
		}))
	}
	step("metadata server", h.createMetadataServer(ctx, m))
	osds, err := h.osds()
	if err != nil {
		return err
	}
	for _, o := range osds {
		if slices.Contains(m.GetRemovedOsds(), o.UUID) {
			step("disk "+o.Disk, h.deleteOSD(ctx, o))
		}
	}
	for _, name := range m.GetDisks() {
		var o *osd
		if i := slices.IndexFunc(osds, func(o *osd) bool { return o.Disk == name }); i >= 0 {
			o = osds[i]
		}
		if o == nil || !o.Formatted && !slices.Contains(m.GetRemovedOsds(), o.UUID) {
			step("disk "+name, h.buildOSD(ctx, name, o))
		}
	}
	h.tasks.Add(taskSMART)
	return errors.Join(errs...)
}

// create has fill write a directory under a temporary name, unless the directory exists.
func (h *Host) create(name string, fill func(dir string) error) error {
	if exists(h.path(name)) {
		return nil
	}
	dir := h.path("new")
	if err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700)); err != nil {
		return err
	}
	if err := fill(dir); err != nil {
		return err
	}
	if err := syncTree(dir); err != nil {
		return err
	}
	return persist.Move(dir, h.path(name))
}

// syncTree makes the files below a directory durable.
func syncTree(dir string) error {
	return filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err != nil || e.Type()&os.ModeSymlink != 0 {
			return err
		}
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		return unix.Fsync(int(f.Fd()))
	})
}

// formatMonitor creates a monitor's store. Only the founder writes its own map. Every other monitor
// gets the map from a quorum, so that empty stores can never form a second cluster.
func (h *Host) formatMonitor(ctx context.Context, m *berthv1.CephMember, dir string) (err error) {
	c, monmap, keys := h.client(), h.path("run", "monmap"), h.path("run", "keyring")
	defer os.Remove(keys)
	if m.GetFounder() {
		err = createMonitorMap(ctx, m, monmap)
	} else {
		_, err = c.ceph(ctx, "mon", "getmap", "-o", monmap)
	}
	if err == nil {
		err = os.WriteFile(keys, keyring(m, slices.Sorted(maps.Keys(capabilities))...), 0o600)
	}
	if err == nil {
		_, err = run(ctx, "ceph-mon", "-c", c.conf, "--mkfs", "-i", m.GetHost(), "--mon-data", dir, "--monmap", monmap, "--keyring", keys)
	}
	return err
}

// createMonitorMap writes the first map of a new cluster.
func createMonitorMap(ctx context.Context, m *berthv1.CephMember, path string) error {
	options, err := cipherOptions(ctx, m)
	if err != nil {
		return err
	}
	_, err = run(ctx, "monmaptool", append(options, "--create", "--clobber", "--fsid", m.GetFsid(), "--addv", m.GetHost(), monitorAddress(m.GetAddress()), path)...)
	return err
}
