package disks

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	manifestFile   = ".berth-disks.json"
	reasonRestored = "replaced by a restore"
)

// manifest lists the VM disks in a persistent directory with their images. It is stored in that
// directory, so it moves with the data.
type manifest struct {
	// Set identifies the directory across allocations.
	Set   string                   `json:"set"`
	Disks []berthv1.PersistentDisk `json:"disks"`
	// Restore is the InstanceVolume.restore_id that has been applied.
	Restore string `json:"restore,omitempty"`
	// Origins has the disks that a restore has put in place, with the images that they were created from, if known.
	Origins []berthv1.PersistentDisk `json:"origins,omitempty"`
	// Earlier has the last disks that a new image has replaced.
	Earlier []berthv1.PersistentDisk `json:"earlier,omitempty"`
}

// readManifest returns the manifest in the directory data. If there is no valid one, it returns an
// empty manifest with the given Set, so that no disk is replaced.
func readManifest(data, set string) *manifest {
	f, err := os.OpenFile(filepath.Join(data, manifestFile), os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return &manifest{Set: set}
	}
	defer f.Close()
	m := &manifest{}
	if json.NewDecoder(io.LimitReader(f, 1<<20)).Decode(m) != nil || slices.ContainsFunc(m.Disks, invalidName) {
		return &manifest{Set: set}
	}
	return m
}

func invalidName(d berthv1.PersistentDisk) bool {
	return strings.ContainsAny(d.Task+d.Name, "/\x00") || !utf8.ValidString(d.Task+d.Name) || len(d.Task)+len(d.Name) > unix.NAME_MAX
}

func (m *manifest) update(data string, disks []berthv1.PersistentDisk) error {
	if slices.Equal(m.Disks, disks) {
		return nil
	}
	m.Disks = disks
	return writeJSON(data, manifestFile, m)
}

// prepareDisks makes the VM disks in an allocation's volume those of its spec, and applies restores. It returns the
// IDs of the volumes in resp whose disks it has taken.
func (m *Manager) prepareDisks(r *record, t *hook.Task, resp *berthv1.OpenInstanceVolumeResponse, followSpec bool) (emptied []string, _ error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	data := m.diskRoot(r.ID)
	if !isDir(data) || !followSpec && len(r.Disks) == 0 {
		return nil, nil
	}
	contents := readManifest(data, r.Volume)
	if id := resp.GetVolume().GetState().GetInstance().GetRestoreId(); id != "" && id != contents.Restore {
		if err := r.acceptRestored(data, contents, id); err != nil {
			return nil, err
		}
	}
	if followSpec {
		if err := m.applyImages(r, t, contents); err != nil {
			return nil, err
		}
	}
	// A restore comes first, so that no older disk takes its place.
	for _, restoring := range []bool{true, false} {
		for _, v := range resp.GetDisks() {
			if d := v.GetState().GetInstance().GetDisk(); d.GetRestoring() != restoring || !restoring && (!followSpec || d.GetSet() != contents.Set) {
				continue
			}
			if taken, err := m.takeDisk(r, t, v, contents); err != nil {
				return nil, err
			} else if taken {
				emptied = append(emptied, v.GetState().GetId())
			}
		}
	}
	return emptied, nil
}

// applyImages moves disks to the bin if the spec no longer lists them or specifies another image.
// The driver then creates new ones.
func (m *Manager) applyImages(r *record, t *hook.Task, contents *manifest) error {
	data := m.diskRoot(r.ID)
	for _, d := range slices.Concat(contents.Disks, r.unlistedDisks(data, contents)) {
		if slices.ContainsFunc(r.Disks, d.Satisfies) {
			continue
		}
		recycled := contents.retire(d, r.Disks)
		if recycled == nil {
			continue
		}
		reason := "removed from the job"
		if slices.ContainsFunc(r.Disks, d.SameName) {
			reason = "replaced by a new image"
		}
		if id, err := m.recycleDisk(r, recycled, reason); err != nil {
			return err
		} else if id != "" {
			t.Event(eventKind, fmt.Sprintf("disk %q was %s; it is in the recycle bin as %s", d.Name, reason, id))
		}
		if err := t.Fault("disk replaced"); err != nil {
			return err
		}
	}
	return contents.update(data, r.Disks)
}

// recycleDisk moves a disk from an allocation's volume to a new one in the bin, whose ID it returns. The ID is
// empty if there is no such disk.
func (m *Manager) recycleDisk(r *record, d *berthv1.InstanceDisk, reason string) (id string, _ error) {
	dir := persist.DiskDir(m.diskRoot(r.ID), d.GetTask())
	if !isDir(dir) || !persist.HasDisk(dir, d.GetName()) {
		return "", nil
	}
	detached, err := persist.Detach(dir, d.GetName())
	if err != nil {
		return "", err
	}
	n := r.recycledNote(reason)
	n.Instance.Disk = d
	return n.GetId(), m.recycle(n, detached)
}

// takeDisk moves the disk of a volume in the bin into an allocation's volume, if it is being restored. It also does
// that if the spec has its image again, so reverting a job reverts its disks. It reports whether v is empty.
func (m *Manager) takeDisk(r *record, t *hook.Task, v *berthv1.Volume, contents *manifest) (emptied bool, _ error) {
	d, id := v.GetState().GetInstance().GetDisk(), v.GetState().GetId()
	disk := berthv1.PersistentDisk{Task: d.GetTask(), Name: d.GetName(), Image: d.GetImage(), Checksum: d.GetChecksum()}
	if invalidName(disk) || !berthv1.ValidVolumeName(id) {
		return false, problem.New(problem.Invalid, "", "invalid disk name %q", d.GetName())
	}
	from, to := m.volumes.Path(image(id)), persist.DiskDir(m.diskRoot(r.ID), disk.Task)
	switch {
	case !exists(from): // an earlier attempt has taken it, or it is lost
		return persist.HasDisk(to, disk.Name), nil
	case exists(to) && !isDir(to):
		return false, nil
	case sameDisk(from, to, disk.Name): // an earlier attempt has linked it
	case !d.GetRestoring() && (!slices.ContainsFunc(r.Disks, disk.Satisfies) || !isDir(to) || persist.HasDisk(to, disk.Name)):
		return false, nil
	default:
		if _, err := m.recycleDisk(r, &berthv1.InstanceDisk{Task: disk.Task, Name: disk.Name}, reasonRestored); err != nil {
			return false, err
		}
		if err := persist.LinkDisk(from, to, disk.Name); err != nil {
			return false, err
		}
	}
	if d.GetRestoring() {
		if err := contents.noteOrigin(m.diskRoot(r.ID), disk); err != nil {
			return false, err
		}
	}
	t.Event(eventKind, fmt.Sprintf("disk %q was restored from the recycle bin", disk.Name))
	return true, persist.Delete(m.cfg.Log, from, persist.Requested("a restore, which linked the disk into "+to))
}

// sameDisk reports whether two directories have links to one disk.
func sameDisk(a, b, disk string) bool {
	return slices.ContainsFunc([]string{disk + ".qcow2", disk + ".raw"}, func(file string) bool {
		x, errA := os.Lstat(filepath.Join(a, file))
		y, errB := os.Lstat(filepath.Join(b, file))
		return errA == nil && errB == nil && os.SameFile(x, y)
	})
}

// collectReplaced moves the disks that a driver has replaced, as in a restore from a backup, to the bin.
func (m *Manager) collectReplaced(r *record) error {
	dirs := m.strayDisks(r)
	for _, d := range r.Disks {
		if dir := persist.DiskDir(m.diskRoot(r.ID), d.Task); isDir(m.diskRoot(r.ID)) && isDir(dir) {
			dirs[d.Task] = dir
		}
	}
	for task, dir := range dirs {
		for preserved, name := range persist.Preserved(dir) {
			if invalidName(berthv1.PersistentDisk{Task: task, Name: name}) || !isDir(filepath.Dir(preserved)) {
				continue
			}
			if contents := readManifest(m.diskRoot(r.ID), r.Volume); len(contents.Disks) > 0 {
				if err := contents.noteOrigin(m.diskRoot(r.ID), berthv1.PersistentDisk{Task: task, Name: name}); err != nil {
					return err
				}
			}
			n := r.recycledNote(reasonRestored)
			n.Instance.Disk = &berthv1.InstanceDisk{Task: task, Name: name}
			if err := m.recycle(n, preserved); err != nil {
				return err
			}
		}
	}
	return nil
}
