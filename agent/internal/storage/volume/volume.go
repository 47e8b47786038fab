// Package volume manages the named volumes and host volumes of a node, and mounts them in tasks.
//
// A named volume is the directory NAMESPACE/NAME under the Manager's root. The directories and their
// owner files are the only record of the volumes. The agent reports the directories that exist, and deletes a volume
// only on an explicit request. Volumes in pools are opened through package manager.
package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/singleflight"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/storage/manager"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Manager owns the volumes of one node. It implements hook.Hook.
type Manager struct {
	root     string
	subpaths string            // see mountSubpath
	hosts    []*berthv1.Volume // as configured
	log      *slog.Logger
	probes   singleflight.Group
	pools    *manager.Manager // may be nil

	opMu sync.Mutex // serializes Create, Delete, Rename and Resume

	scratchMu sync.Mutex // serializes scratchDir

	mu       sync.Mutex
	probed   []*berthv1.Volume                 // hosts with their last known status
	claims   map[string][]*berthv1.VolumeGrant // by allocation ID
	deleting string                            // path of the volume that is being deleted or renamed
}

// New returns a Manager that stores named volumes under root. hosts maps the names of host
// volumes to "PATH" or "PATH:ro".
func New(root string, hosts map[string]string, log *slog.Logger) (*Manager, error) {
	parsed, err := parseHosts(hosts)
	if err != nil {
		return nil, err
	}
	return &Manager{root: root, subpaths: subpathsDir, hosts: parsed, log: log, claims: map[string][]*berthv1.VolumeGrant{}}, nil
}

// List returns the named volumes, and the host volumes as of the last Probe.
func (m *Manager) List() []*berthv1.Volume {
	named := m.listNamed()
	if len(named) > berthv1.MaxNodeVolumes {
		m.log.Warn("too many named volumes; the excess is not reported", "dir", m.root, "found", len(named), "limit", berthv1.MaxNodeVolumes)
		named = named[:berthv1.MaxNodeVolumes]
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Concat(named, m.probed)
}

func (m *Manager) listNamed() (all []*berthv1.Volume) {
	for _, namespace := range m.subdirs(m.root, validNamespace) {
		for _, name := range m.subdirs(filepath.Join(m.root, namespace), berthv1.ValidVolumeName) {
			path := filepath.Join(m.root, namespace, name)
			all = append(all, &berthv1.Volume{Namespace: namespace, NamespaceId: readOwner(path).NamespaceID, Name: name, Type: berthv1.VolumeNamed, Path: path})
		}
	}
	return all
}

func (m *Manager) subdirs(dir string, valid func(string) bool) (names []string) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.log.Warn("cannot list volumes", "error", err)
	}
	for _, e := range entries {
		if e.IsDir() && valid(e.Name()) {
			names = append(names, e.Name())
		}
	}
	return names
}

func validNamespace(name string) bool {
	return name != "" && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-") == ""
}

func (m *Manager) path(namespace, name string) (string, error) {
	if !validNamespace(namespace) || !berthv1.ValidVolumeName(name) {
		return "", problem.New(problem.Invalid, "name", "invalid volume name %.80q in namespace %.80q", name, namespace)
	}
	return filepath.Join(m.root, namespace, name), nil
}

// Create creates an empty named volume. An existing volume is left unchanged, except that q.adopt
// gives it to the requesting namespace.
func (m *Manager) Create(q *berthv1.CreateVolumeRequest) error {
	path, err := m.path(q.GetNamespace(), q.GetName())
	if err != nil {
		return err
	}
	uid, gid, mode, err := manager.Permissions(q.GetOwner(), q.GetMode())
	if err != nil {
		return err
	}
	m.opMu.Lock()
	defer m.opMu.Unlock()
	by := owner{q.GetNamespaceId(), q.GetJobNamespaceId()}
	if checkDir(path) == nil {
		if q.GetAdopt() != "" {
			return by.write(path)
		}
		return nil
	}
	if len(m.listNamed()) >= berthv1.MaxNodeVolumes {
		return problem.New(problem.Exhausted, "node", "the node has reached the limit of %d named volumes", berthv1.MaxNodeVolumes).
			WithRemedy("delete a volume, or select another node")
	}
	// The parents are private, so other users of the host cannot reach a world-writable volume.
	staged := filepath.Join(filepath.Dir(path), ".creating")
	_ = os.Remove(staged) // left empty by a crash
	err = os.MkdirAll(staged, 0o700)
	if err == nil {
		err = errors.Join(os.Chown(staged, uid, gid), unix.Chmod(staged, mode), by.write(path))
	}
	if err == nil {
		err = persist.Move(staged, path)
	}
	if err != nil {
		return fmt.Errorf("creating volume %q: %w", q.GetName(), err)
	}
	return nil
}

// Delete deletes a named volume and its data, unless an allocation on this node uses it.
// A missing volume is not an error.
func (m *Manager) Delete(q *berthv1.DeleteVolumeRequest) error {
	return m.remove(q.GetNamespace(), q.GetName(), func(path string) error {
		return persist.Delete(m.log, path, persist.Requested("berth volume delete"))
	})
}

// Rename renames a named volume, unless an allocation on this node uses it. It replaces nothing.
func (m *Manager) Rename(q *berthv1.RenameVolumeRequest) error {
	to, err := m.path(q.GetNamespace(), q.GetNewName())
	if err != nil {
		return err
	}
	return m.remove(q.GetNamespace(), q.GetName(), func(path string) error {
		if _, err := os.Lstat(to); err == nil {
			return problem.New(problem.Exists, "new_name", "%s already exists", to).WithRemedy("choose another name")
		}
		if err := readOwner(path).write(to); err != nil {
			return err
		}
		return persist.Move(path, to)
	})
}

// remove calls do with the path of a named volume that no allocation uses or can start to use.
func (m *Manager) remove(namespace, name string, do func(path string) error) error {
	path, err := m.path(namespace, name)
	if err != nil {
		return err
	}
	m.opMu.Lock()
	defer m.opMu.Unlock()
	m.mu.Lock()
	user := m.holder("", func(held *berthv1.VolumeGrant) bool {
		return held.GetNamespace() == namespace && held.GetName() == name
	})
	if user != "" {
		m.mu.Unlock()
		return problem.New(problem.Conflict, "name", "volume %q is still mounted by allocation %s", name, user).WithRemedy("try again after the allocation has stopped")
	}
	m.deleting = path
	m.mu.Unlock()
	if err = do(path); err == nil {
		err = owner{}.write(path)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.deleting = ""
	return err
}

// Resume completes deletions that a crash interrupted.
func (m *Manager) Resume() {
	m.opMu.Lock()
	defer m.opMu.Unlock()
	for _, namespace := range m.subdirs(m.root, validNamespace) {
		if err := persist.Resume(filepath.Join(m.root, namespace)); err != nil {
			m.log.Warn("cannot finish deleting a volume", "error", err)
		}
	}
}
