package ceph

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/google/uuid"

	"github.com/berthd/berth/agent/internal/storage/hostdisk"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/jsonfile"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
)

const recordFile = "osd.json"

// osd is the record in the directory osd/UUID. It is written before the disk is.
type osd struct {
	UUID string `json:"uuid"`
	// Disk is the name under which the disk was declared. Once the disk has a label, only that counts.
	Disk string `json:"disk"`
	Key  string `json:"key"`
	ID   int    `json:"id"`
	// Formatted is set before the OSD first starts. Until then, its disk holds no data.
	Formatted bool `json:"formatted"`
}

// name returns Ceph's name of a formatted OSD, or "".
func (o *osd) name() string {
	if !o.Formatted {
		return ""
	}
	return "osd." + strconv.Itoa(o.ID)
}

func (o *osd) save(dir string) error {
	return jsonfile.Write(filepath.Join(dir, recordFile), o, 0o600, atomicfile.SyncDir)
}

// osds returns the records that can be read, and an error if there are others.
func (h *Host) osds() (all []*osd, failed error) {
	entries, err := os.ReadDir(h.path("osd"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range entries {
		if uuid.Validate(e.Name()) != nil {
			continue
		}
		o, path := &osd{}, h.path("osd", e.Name(), recordFile)
		if err := jsonfile.Read(path, o); err != nil {
			failed = fmt.Errorf("reading %s: %w", path, err)
		} else {
			all = append(all, o)
		}
	}
	return all, failed
}

func (h *Host) diskNamed(name string) (hostdisk.Disk, error) {
	all, err := h.disks.List()
	if i := slices.IndexFunc(all, func(d hostdisk.Disk) bool { return d.Name == name }); i >= 0 {
		return all[i], nil
	}
	return hostdisk.Disk{}, cmp.Or[error](err, problem.New(problem.NotFound, "", "the host has no disk %.200q", name).WithRemedy("list them with berth storage disks"))
}

// emptyDisk returns a disk only if it is empty now.
func (h *Host) emptyDisk(ctx context.Context, name string) (hostdisk.Disk, error) {
	d, err := h.diskNamed(name)
	if err != nil {
		return d, err
	}
	switch state := d.Inspect(ctx); {
	case state.GetUnusable() != "":
		err = errors.New("the disk cannot be used: " + state.GetUnusable())
	case state.GetContent() != "":
		err = problem.New(problem.Conflict, "", "the disk is not empty: %s", state.GetContent()).WithRemedy("to erase it, name it in berth storage enable -wipe")
	}
	return d, err
}

var errDiskMissing = errors.New("the disk is missing: none has the OSD's label")

// diskOf finds an OSD's disk by its label.
func (h *Host) diskOf(ctx context.Context, o *osd) (hostdisk.Disk, error) {
	all, err := h.disks.List()
	if i := slices.IndexFunc(all, func(d hostdisk.Disk) bool { return d.Name == o.Disk }); i > 0 {
		all[0], all[i] = all[i], all[0] // usually, no other disk is read
	}
	for _, d := range all {
		if label, _, _ := d.Label(ctx); label == o.UUID {
			return d, nil
		}
	}
	return hostdisk.Disk{}, cmp.Or(err, errDiskMissing)
}

// link points an OSD's data directory at its disk.
func link(data string, d hostdisk.Disk) error {
	block := filepath.Join(data, "block")
	if err := os.Remove(block); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.Symlink(d.Path, block)
}

// buildOSD formats a disk. o is nil, or the record of an attempt that was interrupted.
func (h *Host) buildOSD(ctx context.Context, name string, o *osd) error {
	if o == nil {
		if _, err := h.emptyDisk(ctx, name); err != nil {
			return err
		}
		key, err := h.client().newKey(ctx)
		if err != nil {
			return err
		}
		o = &osd{UUID: uuid.NewString(), Disk: name, Key: key}
		if err := h.create(filepath.Join("osd", o.UUID), o.save); err != nil {
			return err
		}
	}
	dir := h.path("osd", o.UUID)
	if err := h.register(ctx, o); err != nil {
		return err
	}
	d, err := h.diskOf(ctx, o)
	if err == nil {
		err = d.Zero()
	} else {
		d, err = h.emptyDisk(ctx, name)
	}
	if err != nil {
		return err
	}
	h.log.Info("formatting a disk for Ceph", "disk", name, "device", d.Path, "osd", o.ID)
	data, key := filepath.Join(dir, "data"), filepath.Join(dir, "key")
	defer os.Remove(key)
	if err := errors.Join(os.RemoveAll(data), os.Mkdir(data, 0o700), link(data, d), os.WriteFile(key, []byte(o.Key), 0o600),
		os.WriteFile(filepath.Join(data, "keyring"), fmt.Appendf(nil, "[osd.%d]\nkey = %s\n", o.ID, o.Key), 0o600)); err != nil {
		return err
	}
	if _, err := run(ctx, "ceph-osd", "-c", h.path(confFile), "--mkfs", "-i", strconv.Itoa(o.ID), "--osd-data", data, "--osd-uuid", o.UUID, "--keyfile", key); err != nil {
		return err
	}
	if err := syncTree(dir); err != nil {
		return err
	}
	o.Formatted = true
	return o.save(dir)
}

// register adds an OSD to the cluster, and sets its ID. A repetition returns the same ID.
func (h *Host) register(ctx context.Context, o *osd) error {
	secret := h.path("osd", o.UUID, "secret.json")
	defer os.Remove(secret)
	if err := os.WriteFile(secret, fmt.Appendf(nil, `{"cephx_secret": %q}`, o.Key), 0o600); err != nil {
		return err
	}
	out, err := h.client().ceph(ctx, "osd", "new", o.UUID, "-i", secret)
	if err == nil {
		o.ID, err = strconv.Atoi(strings.TrimSpace(string(out)))
	}
	return err
}

// deleteOSD stops an OSD that has left the cluster, and deletes its directory. The disk keeps its label.
func (h *Host) deleteOSD(ctx context.Context, o *osd) error {
	return holding(ctx, h.running, func() error {
		if err := h.osdProcess(o).Stop(ctx, stopGrace); err != nil {
			return err
		}
		h.problems.Delete("ceph-" + o.name())
		return persist.Delete(h.log, h.path("osd", o.UUID), persist.Requested("the disk's removal from Ceph"))
	})
}
