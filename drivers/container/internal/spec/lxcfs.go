package spec

import (
	"cmp"
	"os"
	"path/filepath"
	"strings"

	"github.com/moby/sys/mountinfo"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/distro"
	"github.com/berthd/berth/problem"
)

// defaultLXCFS is where the distributions' lxcfs.service mounts lxcfs.
const defaultLXCFS = "/var/lib/lxcfs"

// lxcfsFiles are the files that lxcfs provides and that every runc allows a mount on.
var lxcfsFiles = []string{
	"/proc/cpuinfo", "/proc/diskstats", "/proc/loadavg", "/proc/meminfo", "/proc/stat", "/proc/swaps", "/proc/uptime",
	"/sys/devices/system/cpu/online",
}

// LXCFSDir returns the mount point of a running lxcfs.
func (p Policy) LXCFSDir() (string, error) {
	dir := filepath.Clean(cmp.Or(p.LXCFS, defaultLXCFS))
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		dir = resolved
	}
	mounts, _ := mountinfo.GetMounts(func(m *mountinfo.Info) (skip, stop bool) {
		return m.Mountpoint != dir || !strings.HasPrefix(m.FSType, "fuse"), false
	})
	// The mount of a crashed lxcfs remains, but cannot be read.
	if meminfo, _ := os.ReadFile(dir + "/proc/meminfo"); len(mounts) == 0 || len(meminfo) == 0 {
		return "", problem.New(problem.Unavailable, "config.lxcfs", "lxcfs is not running at %s", dir).
			WithRemedy("%s, or set agent.container.lxcfs_dir", distro.Remedy(distro.LXCFS))
	}
	return dir, nil
}

// lxcfsBinds returns the mounts that show the container its own limits.
func (b *Builder) lxcfsBinds() (binds []drivers.Mount, err error) {
	if !b.Config.GetLxcfs() {
		return nil, nil
	}
	dir, err := b.policy.LXCFSDir()
	if err != nil {
		return nil, err
	}
	for _, file := range lxcfsFiles {
		if _, err := os.Stat(dir + file); err == nil { // older versions lack some
			binds = append(binds, drivers.Mount{Source: dir + file, Destination: file, ReadOnly: true})
		}
	}
	return binds, nil
}
