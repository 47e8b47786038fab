package account

import (
	"context"
	"slices"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/core/subpath"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/workload/slurm"
	"github.com/berthd/berth/internal/workload/unixuser"
	"github.com/berthd/berth/problem"
)

// addContainerMounts adds the --container-mounts of a Slurm job to the shared directories in r.
func addContainerMounts(t *hook.Task, r *hook.Result) error {
	if !t.Spec.IsContainer() {
		return nil
	}
	u := t.Job.GetUnixUser()
	shared := u.GetSharedDirectories()
	mounts, err := slurm.CheckMounts(t.Job.GetSlurm().GetOptions().GetContainerMounts(), shared)
	if err != nil {
		return problem.New(problem.Invalid, "--container-mounts", "%w", err)
	}
	for _, m := range mounts {
		if i := slices.IndexFunc(r.Mounts, func(d drivers.Mount) bool { return d.Destination == m.Target }); i >= 0 && m.Source == m.Target {
			r.Mounts[i].ReadOnly = true
			continue
		}
		var root string
		for _, dir := range shared { // parents are first, so the closest one remains
			if unixuser.Within([]string{dir}, m.Source) {
				root = dir
			}
		}
		source, err := subpath.Dir.MountAs(u, t.ID, root, "."+m.Source[len(root):])
		if err != nil {
			return problem.New(problem.Invalid, "--container-mounts", "cannot mount %s as user %q: %w", m.Source, u.GetName(), err).
				WithRemedy("name a directory that you can reach, by a path without symbolic links")
		}
		r.Mounts = append(r.Mounts, drivers.Mount{Source: source, Destination: m.Target, ReadOnly: m.ReadOnly})
	}
	return nil
}

// Teardown removes the sources of a container's mounts.
func (Hook) Teardown(_ context.Context, a *hook.Alloc) error { return subpath.Dir.Release(a.ID) }
