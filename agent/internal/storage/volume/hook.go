package volume

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/storage/manager"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Name implements hook.Hook.
func (*Manager) Name() string { return "volume" }

// Setup takes the allocation's claims and returns the task's mounts and disks.
func (m *Manager) Setup(ctx context.Context, t *hook.Task) (hook.Result, error) {
	return m.setup(ctx, t, false)
}

// Update opens the disks that a running VM has gained. It leaves the other volumes as they are.
func (m *Manager) Update(ctx context.Context, t *hook.Task) (hook.Result, error) {
	return m.setup(ctx, t, true)
}

func (m *Manager) setup(ctx context.Context, t *hook.Task, running bool) (result hook.Result, err error) {
	if len(t.Group.GetVolumes()) > 0 {
		if err := m.claim(t.ID, claimsOf(t)); err != nil {
			return result, hook.Transient(err)
		}
	} else if len(t.Spec.GetVolumeMounts()) == 0 {
		return result, nil
	}
	for _, spec := range t.Spec.GetVolumeMounts() {
		mount, err := m.mount(ctx, t, spec, running)
		if err != nil {
			return hook.Result{}, err
		}
		result.Mounts = append(result.Mounts, mount)
	}
	// Parents come first, so that they do not hide nested mounts.
	slices.SortFunc(result.Mounts, func(a, b drivers.Mount) int { return cmp.Compare(a.Destination, b.Destination) })
	result.Volumes, err = m.disks(ctx, t, running)
	return result, err
}

// Recover restores the claims of a running task.
func (m *Manager) Recover(_ context.Context, t *hook.Task) error {
	if claims := claimsOf(t); len(claims) > 0 {
		if m.pools != nil {
			m.pools.Recover(t.ID, t.Fail)
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		m.claims[t.ID], m.started[t.ID] = claims, true
	}
	return nil
}

// Teardown releases the allocation's subpaths, volumes and claims.
func (m *Manager) Teardown(ctx context.Context, a *hook.Alloc) error {
	if err := m.subpaths.Release(a.ID); err != nil {
		return err
	}
	if m.pools != nil {
		if err := m.pools.Close(ctx, a.ID); err != nil {
			return err
		}
	}
	m.evictUsage(a.Assigned.GetAssignment().GetVolumes())
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.claims, a.ID)
	delete(m.started, a.ID)
	return nil
}

func claimsOf(t *hook.Task) []*berthv1.VolumeGrant { return t.Assigned.GetAssignment().GetVolumes() }

// claim records an allocation's claims. The servers grant no conflicting claims, but after a
// snapshot restore they may not know about a writer that is still stopping.
func (m *Manager) claim(alloc string, claims []*berthv1.VolumeGrant) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range claims {
		if other := m.holder(alloc, func(held *berthv1.VolumeGrant) bool { return conflict(c, held) }); other != "" {
			return fmt.Errorf("waiting for allocation %s to release %s", other, c.Describe())
		}
	}
	m.claims[alloc] = claims
	return nil
}

func conflict(a, b *berthv1.VolumeGrant) bool {
	return a.GetNamespace() == b.GetNamespace() && a.GetName() == b.GetName() && manager.AccessConflicts(a.GetAccess(), b.GetAccess())
}

// holder returns an allocation other than except that has a matching claim, or "". m.mu must be held.
func (m *Manager) holder(except string, match func(*berthv1.VolumeGrant) bool) string {
	for alloc, claims := range m.claims {
		if alloc != except && slices.ContainsFunc(claims, match) {
			return alloc
		}
	}
	return ""
}

func (m *Manager) mount(ctx context.Context, t *hook.Task, spec *berthv1.VolumeMount, running bool) (drivers.Mount, error) {
	if !t.Driver.Has(drivers.CapMounts) && !t.Driver.Has(drivers.CapRootFS) && !t.Driver.Has(drivers.CapVolumes) {
		return drivers.Mount{}, problem.New(problem.Unsupported, "volume_mount", "driver %q cannot mount volumes", t.Driver.Name).
			WithRemedy("use the container or exec driver")
	}
	var claim *berthv1.VolumeGrant // nil for a scratch directory
	if spec.GetScratch() == "" {
		i := slices.IndexFunc(t.Group.GetVolumes(), func(v *berthv1.VolumeRequest) bool { return v.GetName() == spec.GetVolume() })
		if i < 0 || i >= len(claimsOf(t)) {
			return drivers.Mount{}, problem.New(problem.Invalid, "volume_mount.volume", "the allocation has no claim for volume %q", spec.GetVolume())
		}
		claim = claimsOf(t)[i]
	}
	if t.Driver.Has(drivers.CapVolumes) && !claim.GetShared() { // the VM's snapshots and backups would omit its own data
		return drivers.Mount{}, problem.New(problem.Unsupported, "volume_mount", "a VM can mount only shared volumes").
			WithRemedy("create the volume with %s, or use a disk", problem.Flag("shared").Or(problem.Attribute("shared", true)))
	}
	if spec.GetPopulate() && claim.GetShared() { // other nodes would copy and write at the same time
		return drivers.Mount{}, problem.New(problem.Unsupported, "volume_mount.populate", "a shared volume cannot be populated").WithRemedy("copy the files in a task")
	}
	destination, err := t.Expand("volume_mount.destination", spec.GetDestination())
	if err != nil {
		return drivers.Mount{}, err
	}
	if destination = filepath.Clean(destination); !filepath.IsAbs(destination) || destination == "/" {
		return drivers.Mount{}, problem.New(problem.Invalid, "volume_mount.destination", "invalid mount point %q", destination).
			WithRemedy(`use an absolute path such as "/data"`)
	}
	var source string
	if claim == nil {
		source, err = m.scratchDir(t.Resolved.Dirs.Alloc, spec.GetScratch())
	} else {
		source, err = m.rootOf(ctx, t, claim, running)
	}
	if err != nil {
		return drivers.Mount{}, err
	}
	writable := claim.GetAccess() != berthv1.AccessReadOnly
	if spec.GetSubpath() != "" {
		subpath, err := t.Expand("volume_mount.subpath", spec.GetSubpath())
		if err == nil && running {
			source = m.subpaths.Target(t.ID, source, subpath)
		} else if err == nil {
			source, err = m.subpaths.Mount(t.ID, source, subpath, writable)
		}
		if err != nil {
			return drivers.Mount{}, err
		}
	}
	return drivers.Mount{
		Source: source, Destination: destination, ReadOnly: spec.GetReadOnly() || !writable,
		Populate: spec.GetPopulate() && writable && claim.GetNamespace() != "", Shared: claim.GetShared(),
	}, nil
}

// rootOf returns the directory of any claimed volume, and checks it unless the task is running.
func (m *Manager) rootOf(ctx context.Context, t *hook.Task, claim *berthv1.VolumeGrant, running bool) (source string, err error) {
	switch {
	case claim.GetPool() != "":
		return m.poolDir(ctx, t, claim, running)
	case claim.GetNamespace() == "":
		if source, err = m.hostPath(claim); err == nil && !running {
			err = m.probe(ctx, source)
		}
	default:
		if source, err = m.earlierDirectory(t, claim); source == "" && err == nil {
			return m.poolDir(ctx, t, claim, running)
		}
	}
	if err != nil && !running { // a running task has its mount, even if the configuration has changed
		return "", fmt.Errorf("%s is unavailable: %w", claim.Describe(), err)
	}
	return source, nil
}

// hostPath returns the directory of a host volume.
func (m *Manager) hostPath(claim *berthv1.VolumeGrant) (string, error) {
	i := slices.IndexFunc(m.hosts, func(v *berthv1.Volume) bool { return v.GetName() == claim.GetName() })
	switch {
	case i < 0:
		return "", problem.New(problem.Invalid, "agent.host_volumes", "%q is no longer configured", claim.GetName())
	case m.hosts[i].GetReadOnly() && claim.GetAccess() != berthv1.AccessReadOnly:
		return "", problem.New(problem.Invalid, "agent.host_volumes", "%q is now read-only", claim.GetName())
	}
	return m.hosts[i].GetPath(), nil
}
