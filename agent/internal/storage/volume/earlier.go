package volume

import (
	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/storage/tree"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A grant for a directory that had not been adopted at the time names no pool.

// earlierDirectory returns the directory for such a grant, or "" if only the servers know which volume has its
// name. The name cannot pass to another volume while an allocation runs, so its tasks restart without a server.
func (m *Manager) earlierDirectory(t *hook.Task, claim *berthv1.VolumeGrant) (string, error) {
	path, err := m.directories.UnadoptedPath(claim.GetNamespace(), claim.GetName(), t.Job.GetNamespaceId())
	m.mu.Lock()
	started := m.started[t.ID]
	m.started[t.ID] = started || path != ""
	m.mu.Unlock()
	if path == "" && err == nil && started {
		if linked := m.directories.Linked(claim.GetNamespace(), claim.GetName()); checkDir(linked) == nil {
			return linked, nil
		}
	}
	return path, err
}

// evictUsage makes the next measurement of the directories in such grants a new one.
func (m *Manager) evictUsage(claims []*berthv1.VolumeGrant) {
	for _, c := range claims {
		if c.GetPool() == "" && c.GetNamespace() != "" {
			tree.Evict(m.directories.Linked(c.GetNamespace(), c.GetName()))
		}
	}
}
