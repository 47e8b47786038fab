package agent

import (
	"cmp"
	"context"
	"io"
	"os"
	"path/filepath"
	"sync"

	"github.com/berthd/berth/agent/internal/core/session"
	"github.com/berthd/berth/agent/internal/storage/directory"
	"github.com/berthd/berth/agent/internal/storage/manager"
	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *Agent) newPools() *manager.Manager {
	hostname, _ := os.Hostname() // only for messages
	cfg := manager.Config{
		NodeID: a.store.NodeID(), NodeName: cmp.Or(a.cfg.Name, hostname), DataDir: a.cfg.DataDir, RunDir: poolsRunDir(a.store.NodeID()),
		Storage: a.cfg.Storage, Servers: poolServers{a}, Images: poolServers{a}, VMs: a.vmsOf, Log: a.log,
		BackupPlaces: a.cfg.Backups, Egress: a.cfg.Egress,
		Fail: func(alloc, reason string) { a.runner.Fail(alloc, reason) },
		OnChange: func() {
			if a.node.Load() != nil {
				a.republish()
			}
		},
	}
	if a.cfg.ConfigurePools != nil {
		a.cfg.ConfigurePools(&cfg)
	}
	return manager.New(cfg)
}

func (a *Agent) runStorage(ctx context.Context, wg *sync.WaitGroup) {
	wg.Go(directory.New(a.cfg.DataDir, a.log).ResumeDeletions)
	wg.Go(func() { a.ceph.Run(ctx) })
	wg.Go(func() { a.pools.Run(ctx) })
	wg.Go(func() { a.pools.Controller(a.resources).Run(ctx) })
}

// vmsOf returns the started VMs of an allocation. Orders arrive only once the runner exists.
func (a *Agent) vmsOf(alloc string) (all []manager.VM) {
	info, err := a.runner.Find(alloc)
	if err != nil {
		return nil
	}
	for _, name := range info.Tasks {
		d, task, _ := a.runner.Running(alloc, name) // no driver unless it has started
		if user, ok := drivers.As[drivers.VolumeUser](d, drivers.CapVolumes); ok {
			all = append(all, manager.VM{VolumeUser: user, ID: task.ID, Task: name})
		}
	}
	return all
}

// poolsRunDir returns the directory for the secrets and mount points of volumes. It is memory-backed
// unless the host has no such directory that is safe to use.
func poolsRunDir(nodeID string) string {
	for _, root := range secretsRoots() {
		if makeSecretsRoot(root) == nil {
			return filepath.Join(root, "storage-"+nodeID)
		}
	}
	return filepath.Join("/run/berth", "storage-"+nodeID)
}

// poolServers calls the servers through the session, which exists before any pool is used.
type poolServers struct{ a *Agent }

func (s poolServers) client() *session.Client {
	s.a.mu.Lock()
	defer s.a.mu.Unlock()
	return s.a.client
}

func (s poolServers) OpenPool(ctx context.Context, q *berthv1.OpenPoolRequest) (*berthv1.PoolAccess, error) {
	return s.client().OpenPool(ctx, q)
}

func (s poolServers) OpenVolume(ctx context.Context, q *berthv1.OpenVolumeRequest) (*berthv1.VolumeAccess, error) {
	return s.client().OpenVolume(ctx, q)
}

func (s poolServers) CloseVolume(ctx context.Context, q *berthv1.OpenVolumeRequest) error {
	return s.client().CloseVolume(ctx, q)
}

func (s poolServers) OpenInstanceVolume(ctx context.Context, q *berthv1.OpenInstanceVolumeRequest) (*berthv1.OpenInstanceVolumeResponse, error) {
	return s.client().OpenInstanceVolume(ctx, q)
}

func (s poolServers) ReportInstanceVolumes(ctx context.Context, q *berthv1.ReportInstanceVolumesRequest) (*berthv1.ReportInstanceVolumesResponse, error) {
	return s.client().ReportInstanceVolumes(ctx, q)
}

func (s poolServers) Resolve(ctx context.Context, name string) (string, error) {
	return s.client().Images().Resolve(ctx, name)
}

func (s poolServers) Fetch(ctx context.Context, digest string, offset int64, to io.Writer) error {
	return s.client().Images().Fetch(ctx, digest, offset, to)
}
