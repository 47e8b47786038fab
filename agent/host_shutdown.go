package agent

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/berthd/berth/agent/internal/core/runner"
	"github.com/berthd/berth/agent/internal/core/session"
	"github.com/berthd/berth/agent/internal/core/store"
	"github.com/berthd/berth/agent/internal/storage/ceph"
	"github.com/berthd/berth/agent/internal/storage/hostdisk"
	"github.com/berthd/berth/agent/internal/storage/manager"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// releaseTimeout limits the release of volumes at host shutdown, which a dead pool would block.
const releaseTimeout = 90 * time.Second

// ShutdownConfig is the input of ShutDownHost.
type ShutdownConfig struct {
	// DataDir, Storage, Drivers and Logger are as in Config.
	DataDir string
	Storage map[string]string
	Drivers []drivers.Driver
	Logger  *slog.Logger
	// Stop stops the task in a driver's state directory if it can do so without Drivers, and reports
	// whether it did.
	Stop func(ctx context.Context, alloc, stateDir string) (bool, error)
}

// ShutDownHost stops the tasks of a stopped agent in order, and releases their volumes. It returns how
// many tasks it stopped through Drivers. It needs no server. The next agent starts the tasks again.
func ShutDownHost(ctx context.Context, cfg ShutdownConfig) (int, error) {
	dir := filepath.Join(cfg.DataDir, "agent")
	if _, err := os.Stat(dir); errors.Is(err, os.ErrNotExist) {
		return 0, nil // no agent has run
	}
	id, _ := os.ReadFile(filepath.Join(dir, "node-id")) // in case the store cannot be opened
	node := &berthv1.Node{Id: strings.TrimSpace(string(id))}
	st, storeErr := store.Open(dir, cfg.Logger)
	if storeErr == nil {
		defer st.Close()
		node.Id = st.NodeID()
	}
	byName := map[string]drivers.Driver{}
	for _, d := range cfg.Drivers {
		byName[d.Info().Name] = d
	}
	m := runner.New(runner.Config{
		Store: st, Reporter: session.NewReports(), Log: cfg.Logger, Layout: runner.Layout{Data: cfg.DataDir, Storage: cfg.Storage},
		Driver: func(name string) drivers.Driver { return byName[name] }, Node: func() *berthv1.Node { return node },
	})
	if storeErr == nil {
		storeErr = m.Restore()
	}
	pools := manager.New(manager.Config{
		NodeID: node.GetId(), DataDir: cfg.DataDir, RunDir: poolsRunDir(node.GetId()), Storage: cfg.Storage,
		Servers: noServers{}, OnChange: func() {}, Log: cfg.Logger,
	})
	release := func(ctx context.Context, alloc string) error {
		ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
		defer cancel()
		return pools.Close(ctx, alloc)
	}
	watching, stopWatching := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() { pools.AbortHungMounts(watching) })
	defer watcher.Wait()
	defer stopWatching()
	stopped, err := m.ShutDown(ctx, runner.Shutdown{Stop: cfg.Stop, Release: release, StorageJobs: pools.PluginJobs()})
	releasing, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	// Ceph stops last. Its daemons notify their peers, which would otherwise block I/O until a timeout.
	return stopped, errors.Join(storeErr, err, pools.Stop(releasing), ceph.New(cfg.DataDir, hostdisk.Finder{}, cfg.Logger).Stop(ctx))
}

// noServers fails every call. The allocations remain the writers of their volumes.
type noServers struct{}

var errNoServers = problem.New(problem.Unavailable, "", "the host is shutting down")

func (noServers) OpenPool(context.Context, *berthv1.OpenPoolRequest) (*berthv1.PoolAccess, error) {
	return nil, errNoServers
}

func (noServers) OpenVolume(context.Context, *berthv1.OpenVolumeRequest) (*berthv1.VolumeAccess, error) {
	return nil, errNoServers
}

func (noServers) CloseVolume(context.Context, *berthv1.OpenVolumeRequest) error { return errNoServers }
