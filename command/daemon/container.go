package daemon

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/container"
	"github.com/berthd/berth/drivers/exec"
	"github.com/berthd/berth/internal/fleet/checkfiles"
	"github.com/berthd/berth/problem"
)

// newContainer creates the container driver and runs it until the daemon closes.
func newContainer(d *daemon) (drivers.Driver, error) {
	c := d.cfg.Agent.Container
	cfg := container.Config{
		Socket: c.Socket, Runtimes: c.Runtimes, LogProgram: exec.ShimProgram, Log: d.log,
		CgroupParent: c.CgroupParent,

		Policy: container.Policy{Privileged: c.AllowPrivileged, Capabilities: c.AllowCapabilities, HostPaths: c.HostPaths, Devices: c.AllowDevices, LXCFS: c.LXCFSDir},
		Images: container.Images{
			Snapshotter: c.Snapshotter, LazySnapshotter: c.LazySnapshotter, ArchiveDirs: c.ImageDirs, DockerConfig: c.DockerConfig, CertsDirs: c.CertificateDirs(),
			Mirrors: c.Mirrors, PlainHTTP: c.PlainHTTP, StallTimeout: c.PullStallTimeout,
			MaxAge: c.ImageMaxAge, MaxDiskPercent: c.ImageGCThreshold, Egress: d.egressPolicy(), Cluster: clusterImages{d},
		},
	}
	if len(c.ImageDirs) == 0 && d.opts.Dev {
		cfg.Images.ArchiveDirs = []string{"/"}
	}
	if dir := checkfiles.Dir(); dir != "" {
		cfg.Images.ArchiveDirs = append(slices.Clip(cfg.Images.ArchiveDirs), dir)
	}
	if c.Private && c.Socket != "" {
		return nil, problem.New(problem.Invalid, "agent.container", "socket and private are mutually exclusive")
	}
	dir, err := filepath.Abs(filepath.Join(d.cfg.DataDir, "containerd"))
	if err != nil {
		return nil, problem.New(problem.Invalid, "data_dir", "%w", err)
	}
	_, err = os.Stat(dir)
	wasPrivate := err == nil // its containers may still be running
	if c.Private || d.opts.Dev && c.Socket == "" && (wasPrivate || !container.Listening(container.DefaultSocket)) {
		cfg.PrivateDir = dir
	}
	driver, err := container.New(cfg)
	if err != nil {
		return nil, problem.New(problem.Invalid, "agent.container", "%w", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { _ = driver.Run(ctx) })
	d.cleanups = append(d.cleanups, wg.Wait, cancel)
	return driver, nil
}
