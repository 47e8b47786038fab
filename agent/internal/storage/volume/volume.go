// Package volume is the hook that mounts volumes in tasks. It probes the node's host volumes, and opens all
// others through package manager.
package volume

import (
	"log/slog"
	"slices"
	"sync"

	"golang.org/x/sync/singleflight"

	"github.com/berthd/berth/agent/internal/core/subpath"
	"github.com/berthd/berth/agent/internal/storage/directory"
	"github.com/berthd/berth/agent/internal/storage/manager"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Manager tracks the claims on one node. It implements hook.Hook.
type Manager struct {
	subpaths    subpath.Mounts
	hosts       []*berthv1.Volume // as configured
	probes      singleflight.Group
	pools       *manager.Manager // may be nil
	directories *directory.Backend

	scratchMu sync.Mutex // serializes scratchDir

	mu     sync.Mutex
	probed []*berthv1.Volume                 // hosts with their last known status
	claims map[string][]*berthv1.VolumeGrant // by allocation ID
	// started holds the allocations that are known to have mounted their volumes; see earlierDirectory.
	started map[string]bool
}

// New returns the Manager of an agent's data directory. hosts maps the names of host volumes to "PATH" or "PATH:ro".
func New(dataDir string, hosts map[string]string, log *slog.Logger) (*Manager, error) {
	parsed, err := parseHosts(hosts)
	if err != nil {
		return nil, err
	}
	return &Manager{
		subpaths: subpath.Dir, hosts: parsed, directories: directory.New(dataDir, log), claims: map[string][]*berthv1.VolumeGrant{}, started: map[string]bool{},
	}, nil
}

// List returns Node.volumes, with the host volumes as of the last Probe.
func (m *Manager) List() []*berthv1.Volume {
	unadopted := m.directories.Unadopted()
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Concat(unadopted, m.probed)
}
