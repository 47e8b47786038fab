// Package ceph runs a host's part of the Ceph cluster that Berth builds: a monitor, a manager, an
// OSD for each disk, a metadata server and an S3 gateway. It uses the distribution's programs.
//
// The leader sends the host's settings in an order. Everything else follows from the files in the
// directory "ceph", so the daemons start without a server, and only an order stops them. A host
// that has no such directory does nothing.
package ceph

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/agent/internal/storage/hostdisk"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/daemon"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	memberFile = "member.pb"
	// monitorMiB is the memory that a monitor and a manager need together.
	monitorMiB = 2 << 10
	gatewayMiB = 512
)

// task is a key of the host's controller. Building waits for Ceph, and must not delay a restart.
type task string

const (
	taskBuild     task = "build"
	taskSupervise task = "supervise"
	taskSMART     task = "smart"
)

// Host is the host's part of the cluster.
type Host struct {
	dir   string
	disks hostdisk.Finder
	log   *slog.Logger
	tasks *controller.Controller[task]

	// building is held to write disks and the daemons' directories, running to start or stop daemons,
	// and storing to write the settings. They are acquired in that order.
	building, running, storing *semaphore.Weighted
	supervisor                 daemon.Supervisor // guarded by running
	stopped                    atomic.Bool
	// problems holds the latest error of each step, by its key.
	problems sync.Map
	// assessments holds each disk's latest assessment, by the UUID of its OSD.
	assessments sync.Map
	installed   atomic.Pointer[installation]
	// gatewayAdmin holds the keys for the gateway's admin API.
	gatewayAdmin atomic.Pointer[s3Keys]
}

// New returns the host of an agent's data directory, and starts nothing.
func New(dataDir string, disks hostdisk.Finder, log *slog.Logger) *Host {
	h := &Host{
		dir: filepath.Join(dataDir, "ceph"), disks: disks, log: log, supervisor: daemon.Supervisor{Log: log},
		building: semaphore.NewWeighted(1), running: semaphore.NewWeighted(1), storing: semaphore.NewWeighted(1),
	}
	h.tasks = &controller.Controller[task]{
		Name: "ceph-host", Log: log, Workers: 3, MaxBackoff: 15 * time.Second, Reconcile: h.reconcile,
		Sources: []controller.Source[task]{func(_ context.Context, add func(task)) { add(taskSupervise); add(taskBuild) }},
	}
	return h
}

// Run builds and supervises the daemons until ctx is cancelled. They keep running afterwards.
func (h *Host) Run(ctx context.Context) { h.tasks.Run(ctx) }

func (h *Host) reconcile(ctx context.Context, t task) (again time.Duration, _ error) {
	if t == taskSMART {
		return h.assessDisks(ctx)
	}
	lock, do := h.building, h.build
	if t == taskSupervise {
		lock, do, again = h.running, h.supervise, superviseInterval
	}
	err := holding(ctx, lock, func() error {
		m, err := h.member()
		if m == nil || h.stopped.Load() {
			again = 0
			return err
		}
		return do(ctx, m)
	})
	return again, err
}

func holding(ctx context.Context, lock *semaphore.Weighted, f func() error) error {
	if err := lock.Acquire(ctx, 1); err != nil {
		return err
	}
	defer lock.Release(1)
	return f()
}

func (h *Host) path(names ...string) string { return filepath.Join(h.dir, filepath.Join(names...)) }

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist) // unknown is not absent
}

// member returns the stored settings, or nil if the host belongs to no cluster.
func (h *Host) member() (*berthv1.CephMember, error) {
	m := &berthv1.CephMember{}
	data, err := os.ReadFile(h.path(memberFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err == nil {
		err = proto.Unmarshal(data, m)
	}
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", h.path(memberFile), err)
	}
	return m, nil
}

// note records the outcome of a step for the host's report, and returns err.
func (h *Host) note(key string, err error) error {
	if err == nil {
		h.problems.Delete(key)
		return nil
	}
	h.problems.Store(key, err.Error())
	return fmt.Errorf("%s: %w", key, err)
}

// problem returns the error of the first step that has failed, or "".
func (h *Host) problem(keys ...string) string {
	for _, key := range keys {
		if text, ok := h.problems.Load(key); ok {
			return text.(string)
		}
	}
	return ""
}

// ReservedMiB returns the memory that the host's daemons need. An OSD exceeds its target during recovery.
func (h *Host) ReservedMiB() (mib uint64) {
	m, _ := h.member() // the controller logs the error
	if m == nil {
		return 0
	}
	if m.GetMonitor() {
		mib = monitorMiB
	}
	if exists(h.path("mds")) { // twice its cache
		mib += m.GetOsdMemoryMib()
	}
	if h.gatewayAddress() != "" {
		mib += gatewayMiB
	}
	osds, _ := h.osds()
	return mib + uint64(len(osds))*m.GetOsdMemoryMib()*3/2
}
