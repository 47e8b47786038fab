package sharedfs

import (
	"context"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
)

// FileServer returns the address of the NFS or SMB server from which the pool is mounted, the source of a cluster
// filesystem, or "".
func (b *Backend) FileServer(ctx context.Context) string {
	root, err := b.Root(ctx)
	if err != nil {
		return ""
	}
	mount, _ := mountOf(root) // Probe reports the pool's problems
	return serverOf(mount)
}

// serverOf returns the address that the kernel's NFS or SMB client uses for a mount, or else a source that names
// hosts, as those of GlusterFS, Lustre and CephFS do. mount may be nil.
func serverOf(mount *mountinfo.Info) string {
	if mount == nil {
		return ""
	}
	for option := range strings.SplitSeq(mount.VFSOptions, ",") {
		if address, ok := strings.CutPrefix(option, "addr="); ok {
			return address
		}
	}
	if strings.Contains(mount.Source, ":/") {
		return mount.Source
	}
	return ""
}

// mountOf returns the mount that contains a path, or nil.
func mountOf(path string) (*mountinfo.Info, error) {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return nil, err
	}
	mounts, err := mountinfo.GetMounts(func(m *mountinfo.Info) (skip, stop bool) {
		return !strings.HasPrefix(path+"/", strings.TrimSuffix(m.Mountpoint, "/")+"/"), false
	})
	if len(mounts) == 0 {
		return nil, err
	}
	slices.Reverse(mounts) // of two mounts at one path, the later is visible
	return slices.MaxFunc(mounts, func(a, b *mountinfo.Info) int { return len(a.Mountpoint) - len(b.Mountpoint) }), nil
}
