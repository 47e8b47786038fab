package device

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	cdicache "tags.cncf.io/container-device-interface/pkg/cdi"
	cdi "tags.cncf.io/container-device-interface/specs-go"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/drivers"
)

// AddDeviceFiles adds device files below root to edits.
func AddDeviceFiles(edits *cdi.ContainerEdits, root string, paths ...string) {
	for _, path := range paths {
		edits.DeviceNodes = append(edits.DeviceNodes, &cdi.DeviceNode{Path: path, HostPath: filepath.Join(root, path)})
	}
}

// AppendEdits adds more to edits.
func AppendEdits(edits, more *cdi.ContainerEdits) {
	(&cdicache.ContainerEdits{ContainerEdits: edits}).Append(&cdicache.ContainerEdits{ContainerEdits: more})
}

// ReadCDI reads the CDI specifications of the host below root.
func ReadCDI(root string) (*cdicache.Cache, error) {
	return cdicache.NewCache(cdicache.WithAutoRefresh(false),
		cdicache.WithSpecDirs(filepath.Join(root, cdicache.DefaultStaticDir), filepath.Join(root, cdicache.DefaultDynamicDir)))
}

// applyEdits validates CDI edits and translates them for drivers.
func applyEdits(r *hook.Result, edits *cdi.ContainerEdits) error {
	if err := (&cdicache.ContainerEdits{ContainerEdits: edits}).Validate(); err != nil {
		return Unusable("the device's container edits are invalid: %w", err)
	}
	if len(edits.NetDevices) > 0 || edits.IntelRdt != nil {
		return Unusable("the CDI fields netDevices and intelRdt are not supported")
	}
	for _, entry := range edits.Env {
		name, value, _ := strings.Cut(entry, "=")
		if strings.HasPrefix(name, "CUDA_") && !strings.HasPrefix(name, "CUDA_MPS_") { // a job may select among its own GPUs
			r.Merge(hook.Result{DefaultEnv: map[string]string{name: value}})
		} else {
			r.Env[name] = value
		}
	}
	for _, node := range edits.DeviceNodes {
		if err := addNode(r, node); err != nil {
			return fmt.Errorf("device file %s: %w", cmp.Or(node.HostPath, node.Path), err)
		}
	}
	for _, m := range edits.Mounts {
		if !filepath.IsAbs(m.HostPath) || !filepath.IsAbs(m.ContainerPath) {
			return Unusable("device mount %q at %q is not a bind mount between absolute paths", m.HostPath, m.ContainerPath)
		}
		if mount := (drivers.Mount{Source: m.HostPath, Destination: filepath.Clean(m.ContainerPath), ReadOnly: slices.Contains(m.Options, "ro")}); !slices.Contains(r.Mounts, mount) {
			r.Mounts = append(r.Mounts, mount)
		}
	}
	for _, h := range edits.Hooks {
		converted := drivers.OCIHook{Stage: h.HookName, Path: h.Path, Args: h.Args, Env: h.Env}
		if h.Timeout != nil {
			converted.Timeout = time.Duration(*h.Timeout) * time.Second
		}
		r.OCIHooks = append(r.OCIHooks, converted)
	}
	for _, gid := range edits.AdditionalGIDs {
		if gid != 0 && !slices.Contains(r.GIDs, gid) { // CDI ignores group 0
			r.GIDs = append(r.GIDs, gid)
		}
	}
	return nil
}

func addNode(r *hook.Result, n *cdi.DeviceNode) error {
	node := drivers.DeviceNode{HostPath: cmp.Or(n.HostPath, n.Path), Path: filepath.Clean(n.Path), Permissions: cmp.Or(n.Permissions, "rw")}
	if !filepath.IsAbs(node.HostPath) || !filepath.IsAbs(node.Path) {
		return errors.New("the path is not absolute")
	}
	var st unix.Stat_t
	if err := unix.Stat(node.HostPath, &st); err != nil {
		return err
	}
	if node.Type = map[uint32]string{unix.S_IFCHR: "c", unix.S_IFBLK: "b"}[st.Mode&unix.S_IFMT]; node.Type == "" {
		return errors.New("not a character or block device")
	}
	node.Major, node.Minor = int64(unix.Major(st.Rdev)), int64(unix.Minor(st.Rdev))
	if !slices.ContainsFunc(r.DeviceNodes, func(other drivers.DeviceNode) bool { return other.Path == node.Path }) {
		r.DeviceNodes = append(r.DeviceNodes, node)
	}
	return nil
}
