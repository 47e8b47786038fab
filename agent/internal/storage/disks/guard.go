package disks

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/google/uuid"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The agent and the qemu driver use a VM's directory as root, so no task may write to it. If anything else can write to
// an allocation's persistent directory, guard moves the VMs' directories and the manifest to persist.GuardedDir before
// the first task starts, and unguard moves them back after the last has exited. Neither runs concurrently with a task.
// unguard marks the directories that tasks have created with similar names, so that no later VM takes one for its own.

// guardMarker exists in the guarded directory while tasks may run. Every entry of the persistent directory is then theirs.
const guardMarker = ".guarding"

func (m *Manager) guardedDir(id string) string { return persist.GuardedDir(m.dataDir(id)) }
func (m *Manager) guarding(id string) bool {
	return exists(filepath.Join(m.guardedDir(id), guardMarker))
}

// diskRoot returns the directory with an allocation's manifest and the directories of its VMs.
func (m *Manager) diskRoot(id string) string { return persist.DiskRoot(m.dataDir(id)) }

func (m *Manager) hasGuardedDisks(id string) bool {
	return len(persist.DiskTasks(m.guardedDir(id))) > 0
}

// diskDirNames returns the entries of dir that have the name of a VM's directory, whatever their type.
func diskDirNames(dir string) (names []string, _ error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if persist.IsDiskDir(e.Name()) {
			names = append(names, e.Name())
		}
	}
	return names, err
}

// guardEphemeral creates a guarded directory for the VMs of a group without a volume, if they need one.
func (m *Manager) guardEphemeral(o *Owner, g *berthv1.Group) error {
	if !persist.HasVM(g) || !persist.WritesFiles(g) {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case persist.IsGuarded(m.dataDir(o.id())):
	case o.Started || len(m.strayDisks(&record{ID: o.id()})) > 0: // an earlier release has set it up
		return nil
	}
	return m.guard(o.id(), g, true)
}

// guardAgain repeats guard for an allocation whose agent has crashed after a Teardown.
func (m *Manager) guardAgain(id string, g *berthv1.Group) error {
	if !persist.IsGuarded(m.dataDir(id)) {
		return nil
	}
	return m.guard(id, g, true)
}

// guardVolume calls guard for the volume that an allocation has just taken.
func (m *Manager) guardVolume(o *Owner, g *berthv1.Group) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if o.Started { // without a guarded directory, its VMs keep the paths that they have
		return m.guardAgain(o.id(), g)
	}
	return m.guard(o.id(), g, persist.IsGuarded(m.dataDir(o.id())) || persist.WritesFiles(g) && (persist.HasVM(g) || !g.Leased()))
}

// guard checks the VMs' directories in an allocation's persistent directory. It moves them to the guarded directory if
// that is required, or if they could be confused with the files of tasks. It is idempotent. The caller holds m.mu.
func (m *Manager) guard(id string, g *berthv1.Group, required bool) error {
	if m.guarding(id) {
		return nil
	}
	data, guarded := m.dataDir(id), m.guardedDir(id)
	names, err := diskDirNames(data)
	if err != nil {
		return err
	}
	var moving []string
	for _, name := range names {
		if own, err := belongsToVM(filepath.Join(data, name), g); err != nil {
			return err
		} else if own {
			moving = append(moving, name)
		}
	}
	if !required && len(moving) == len(names) {
		return nil
	}
	if err := persist.MkdirAll(guarded, 0o700); err != nil {
		return err
	}
	if err := moveEntries(data, guarded, moving); err != nil {
		return err
	}
	return persist.Mark(filepath.Join(guarded, guardMarker))
}

// belongsToVM reports whether dir, an entry of a persistent directory, has the files of a current or former VM. It
// returns an error if a VM of the group cannot safely start.
func belongsToVM(dir string, g *berthv1.Group) (bool, error) {
	if !isDir(dir) {
		return false, nil
	}
	current := slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool {
		return t.HasVirtualCPUs() && persist.DiskDir(filepath.Dir(dir), t.GetName()) == dir
	})
	disks, err := persist.DiskFiles(dir)
	used := exists(filepath.Join(dir, persist.IdentityFile)) || len(disks) > 0 && persist.HasVM(g)
	switch untrusted := persist.IsUntrusted(dir); {
	case err != nil:
		return false, err
	case untrusted && current && used:
		return false, problem.New(problem.Denied, "", "the VM cannot use data/%s, because other tasks could write to that directory", filepath.Base(dir)).
			WithRemedy("rename the VM's task, or have an operator who trusts the files delete %s", persist.UntrustedMarker(dir))
	case untrusted || !current && !used:
		return false, nil
	case !persist.HasVM(g):
		return true, nil
	}
	return true, checkFileTypes(dir)
}

// checkFileTypes refuses the links and special files that tasks could put in a VM's directory under earlier releases.
// The driver checks the disks' headers.
func checkFileTypes(dir string) error {
	return filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || e.Type().IsRegular() {
			return err
		}
		return problem.New(problem.Denied, "", "%.300q is not a regular file, so another task may have changed the VM's directory", path).
			WithRemedy("have an operator remove it, or restore the VM from a backup")
	})
}

// moveEntries moves the named entries, and the manifest if there is one, to another directory.
func moveEntries(from, to string, names []string) error {
	if exists(filepath.Join(from, manifestFile)) {
		names = append(names, manifestFile)
	}
	for _, name := range names {
		if err := persist.Move(filepath.Join(from, name), filepath.Join(to, name)); err != nil {
			return err
		}
	}
	return nil
}

// unguard undoes guard in the volume that is lent to an allocation whose tasks have exited. It is idempotent. The caller
// holds m.mu.
func (m *Manager) unguard(o *Owner, r *record) error {
	data, guarded := m.dataDir(r.ID), m.guardedDir(r.ID)
	if m.volumes.Path(image(r.Volume)) != data {
		return nil
	}
	names, err := diskDirNames(guarded)
	if err == nil && len(names) > 0 && !isDir(data) { // a task has removed or replaced it
		_ = os.Remove(data) // createDataDir or the moves fail if it remains
		err = m.createDataDir(r.ID)
	}
	if err != nil || !isDir(data) {
		return err
	}
	if !persist.IsGuarded(data) {
		if g := o.Job.GroupNamed(r.Group); g != nil && o.Started && !persist.HasVM(g) { // it was ephemeral, or an earlier release started it
			return persist.MarkAllUntrusted(data)
		}
		return nil
	}
	if m.guarding(r.ID) {
		if err := errors.Join(m.markUntrusted(data, names), os.RemoveAll(filepath.Join(data, manifestFile)), atomicfile.Sync(data)); err != nil {
			return err
		}
		if err := errors.Join(os.Remove(filepath.Join(guarded, guardMarker)), atomicfile.Sync(guarded)); err != nil {
			return err
		}
	}
	return moveEntries(guarded, data, names)
}

// markUntrusted renames the entries of data that have a reserved name, and marks the other directories that have the name of a VM's.
func (m *Manager) markUntrusted(data string, reserved []string) error {
	names, err := diskDirNames(data)
	for _, name := range names {
		if slices.Contains(reserved, name) {
			from, to := filepath.Join(data, name), filepath.Join(data, "renamed-"+uuid.NewString())
			m.cfg.Log.Warn("renaming a task's file that has the name of a VM's directory", "from", from, "to", to)
			err = errors.Join(err, persist.Move(from, to))
		}
	}
	return errors.Join(err, persist.MarkAllUntrusted(data))
}
