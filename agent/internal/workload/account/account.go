// Package account is the hook that gives a task which runs as its submitter that user's groups, home and
// shared directories, and keeps other containers from becoming that user. The runner sets the user, and calls
// this hook last.
package account

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/moby/sys/user"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/workload/slurm/stepd"
	"github.com/berthd/berth/internal/workload/unixuser"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	passwdPath = "/etc/passwd"
	// imagePasswd replaces the accounts of an image, which the agent cannot read.
	imagePasswd = "root:x:0:0:root:/root:/bin/sh\n"
)

// Hook sets up the submitter's account.
type Hook struct {
	hook.SetupOnly
	// Program returns the file to mount at stepd.Chdir.
	Program func() (string, error)
	// PoolShares returns the current shared directories of the node's pool. It may be nil.
	PoolShares func() []string
}

// Name implements hook.Hook.
func (Hook) Name() string { return "account" }

// Setup returns the user's groups, variables and mounts.
func (h Hook) Setup(_ context.Context, t *hook.Task) (hook.Result, error) {
	if !unixuser.Applies(t.Job, t.Spec) {
		return hook.Result{}, h.checkOrdinary(t)
	}
	u := t.Job.GetUnixUser()
	if err := unixuser.CheckIdentity("unix_user", u); err != nil {
		return hook.Result{}, err
	}
	// The file lacks the users of a directory service.
	known, _ := user.ParsePasswdFileFilter(passwdPath, func(entry user.User) bool { return entry.Uid == int(u.GetUid()) })
	entry := user.User{Name: u.GetName(), Home: "/local"}
	if len(known) > 0 {
		entry = known[0]
	}
	entry.Home = cmp.Or(u.GetHome(), entry.Home)
	r := hook.Result{GIDs: u.GetGroups(), DefaultEnv: map[string]string{"HOME": entry.Home, "USER": entry.Name, "LOGNAME": entry.Name}}
	if len(known) == 0 || t.Spec.IsContainer() {
		file, err := writePasswd(t, u, entry)
		if err != nil {
			return hook.Result{}, hook.Transient(err)
		}
		r.Mounts = append(r.Mounts, drivers.Mount{Source: file, Destination: passwdPath, ReadOnly: true})
	}
	program, err := h.Program()
	if err != nil {
		return hook.Result{}, hook.Transient(err)
	}
	// The drivers take the mounts after this one for the shared directories.
	r.Mounts = append(r.Mounts, drivers.Mount{Source: program, Destination: stepd.Chdir, ReadOnly: true})
	for _, dir := range u.GetSharedDirectories() {
		if _, err := os.Stat(dir); err != nil {
			lacks := problem.New(problem.Invalid, "", "node %s lacks a shared directory: %w", t.Node.GetName(), err).
				WithRemedy("mount it there, or remove it from the node_pool %q", t.Job.GetNodePool())
			switch current := h.poolShares(); {
			case len(current) == 0:
				return hook.Result{}, lacks
			case slices.Contains(current, dir): // a failure would free the node for the next job, and so fail the whole queue
				return hook.Result{}, hook.Waiting(lacks)
			}
			continue // the pool no longer has it
		}
		m := drivers.Mount{Source: dir, Destination: dir}
		if !t.Spec.IsContainer() { // a container refuses it unless the host's mount is shared
			m.Propagation = "rslave" // shows what an automounter adds later
		}
		r.Mounts = append(r.Mounts, m)
	}
	if err := addContainerMounts(t, &r); err != nil {
		return hook.Result{}, err
	}
	return r, nil
}

func (h Hook) poolShares() []string {
	if h.PoolShares == nil {
		return nil
	}
	return h.PoolShares()
}

// checkOrdinary refuses what admission could not: an automatic revert to an old version, or a node that has changed
// its pool.
func (h Hook) checkOrdinary(t *hook.Task) error {
	if !unixuser.LacksUserNamespace(t.Job, t.Group) || len(h.poolShares()) == 0 {
		return nil
	}
	return problem.New(problem.Invalid, "", "the pool of node %s has shared directories, so its containers need a user namespace", t.Node.GetName()).
		WithRemedy("submit the job again")
}

// writePasswd writes an /etc/passwd that has the user, because many programs look their user up.
func writePasswd(t *hook.Task, u *berthv1.UnixUser, entry user.User) (string, error) {
	others := []byte(imagePasswd)
	if !t.Spec.IsContainer() {
		others, _ = os.ReadFile(passwdPath)
	}
	file := filepath.Join(t.StateDir, t.Spec.GetName()+".passwd")
	if err := os.MkdirAll(t.StateDir, 0o700); err != nil {
		return "", err
	}
	text := fmt.Appendf(nil, "%s:x:%d:%d::%s:/bin/sh\n%s", entry.Name, u.GetUid(), u.GetGid(), entry.Home, others)
	if err := os.WriteFile(file, text, 0o644); err != nil {
		return "", err
	}
	return file, os.Chmod(file, 0o644) // override the umask
}
