package exec

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sort"
	"strings"

	"github.com/moby/sys/user"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/config"
	"github.com/berthd/berth/drivers/exec/shim"
	"github.com/berthd/berth/drivers/internal/grant"
	"github.com/berthd/berth/drivers/internal/rootfs"
	"github.com/berthd/berth/internal/lib/hostproc"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

type execConfig = berthv1.ExecConfig

// The paths of the task's directories inside the task.
const (
	localDir   = "/local"
	sharedDir  = "/alloc"
	secretsDir = "/secrets"
)

// hostEntries are the host directories that a task without a rootfs sees, read-only.
var hostEntries = []string{"bin", "sbin", "lib", "lib32", "lib64", "libx32", "usr", "etc", "opt"}

// defaultUser is the user "nobody", for tasks that specify none.
var defaultUser = user.ExecUser{Uid: 65534, Gid: 65534}

// resolve builds a task's shim spec, except for the cgroups. Errors name the config field.
func (d *Driver) resolve(t *drivers.Task) (*shim.Spec, error) {
	c, err := decode(t)
	if err != nil {
		return nil, err
	}
	for _, dir := range []string{t.Dirs.Task, t.Dirs.Logs, t.Dirs.State} {
		if !filepath.IsAbs(dir) {
			return nil, problem.New(problem.Internal, "dirs", "the task, logs and state directories must be absolute paths, got %q", dir)
		}
	}
	s := &shim.Spec{}
	s.Supervisor = shim.Supervisor{
		BootID: hostproc.BootID(), Task: t.Name, LogsDir: t.Dirs.Logs,
		MaxFiles: t.Logs.MaxFiles, MaxFileBytes: t.Logs.MaxFileBytes,
		PIDPrivate: c.GetPidMode() == "private", IPCPrivate: c.GetIpcMode() == "private", UTSPrivate: c.GetUtsMode() == "private",
	}
	s.Process = shim.Process{
		Command: translatePaths(t, c.GetCommand()), Env: environment(t), WorkDir: localDir,
		NoNewPrivileges: c.NoNewPrivileges == nil || c.GetNoNewPrivileges(),
		Rlimits:         rlimits(t, c.GetRlimits()), OOMScoreAdj: int(c.GetOomScoreAdj()),
	}
	for _, arg := range c.GetArgs() {
		s.Args = append(s.Args, translatePaths(t, arg))
	}
	if c.GetWorkDir() != "" {
		s.WorkDir = translatePaths(t, c.GetWorkDir())
		if !filepath.IsAbs(s.WorkDir) {
			return nil, problem.New(problem.Invalid, "config.work_dir", "%q is not an absolute path", s.WorkDir)
		}
	}
	if err := resolveView(t, c, &s.View); err != nil {
		return nil, err
	}
	if d.private != nil {
		s.Hidden = hiddenPaths(d.private(), s.Entries)
	}
	if err := resolveUser(t.User, s.Rootfs, &s.Process); err != nil {
		return nil, err
	}
	if err := resolveSandbox(t, s); err != nil {
		return nil, err
	}
	if err := resolveNesting(t, c, s); err != nil {
		return nil, err
	}
	if r := c.GetRlimits(); grant.NeedsIPCLock(t) && (r == nil || r.Memlock == nil) {
		c.CapAdd = append(c.CapAdd, "ipc_lock")
	}
	if s.Bounding, s.Ambient, err = capabilities(c, s.UID); err != nil {
		return nil, err
	}
	if c.GetSeccomp() == "default" && seccompAvailable() {
		filter := seccompFilter
		if s.Nested {
			filter = nestedFilter
		}
		if s.Seccomp, err = filter(); err != nil {
			return nil, problem.New(problem.Internal, "config.seccomp", "building the filter: %w", err)
		}
	}
	return s, nil
}

func decode(t *drivers.Task) (*execConfig, error) {
	c := &execConfig{}
	if err := config.Decode(t.Config, c); err != nil {
		return nil, err
	}
	if strings.TrimSpace(c.GetCommand()) == "" {
		return nil, problem.New(problem.Invalid, "config.command", "is empty")
	}
	return c, nil
}

// environment returns the task's sorted environment. Values that start with the host path of a
// task directory are translated to the path inside the task.
func environment(t *drivers.Task) []string {
	paths := []struct{ host, inTask string }{
		{t.Dirs.Task, localDir}, {t.Dirs.Shared, sharedDir}, {t.Dirs.Secrets, secretsDir},
	}
	env := map[string]string{"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": localDir}
	for k, v := range t.Env {
		for _, p := range paths {
			if p.host != "" && (v == p.host || strings.HasPrefix(v, p.host+"/")) {
				v = p.inTask + strings.TrimPrefix(v, p.host)
				break
			}
		}
		env[k] = v
	}
	return sortedEnv(env)
}

// translatePaths replaces the host paths of the task's directories in text with the paths that the
// task sees. Variables such as ${BERTH_TASK_DIR} expand to the host paths.
func translatePaths(t *drivers.Task, text string) string {
	var pairs []string
	for _, p := range [][2]string{{t.Dirs.Secrets, secretsDir}, {t.Dirs.Shared, sharedDir}, {t.Dirs.Task, localDir}} {
		if p[0] != "" {
			pairs = append(pairs, p[0], p[1])
		}
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

func sortedEnv(env map[string]string) []string {
	list := make([]string, 0, len(env))
	for k, v := range env {
		list = append(list, k+"="+v)
	}
	sort.Strings(list)
	return list
}

func resolveView(t *drivers.Task, c *execConfig, v *shim.View) error {
	v.Rootfs, v.ReadOnly = "", c.GetReadOnlyRootfs()
	if c.GetRootfs() == "" {
		v.Entries, v.ReadOnly = hostEntries, true
	} else {
		path, err := hostPath("config.rootfs", c.GetRootfs())
		if err != nil {
			return err
		}
		if info, err := os.Stat(path); err != nil || !info.IsDir() {
			return problem.New(problem.Invalid, "config.rootfs", "%s is not a directory", c.GetRootfs())
		}
		v.Rootfs = path
	}
	v.Binds = append(v.Binds, resolverBinds(c)...)
	for _, dir := range []struct{ host, inTask string }{
		{filepath.Join(t.Dirs.Task, "tmp"), "/tmp"}, {t.Dirs.Task, localDir}, {t.Dirs.Shared, sharedDir}, {t.Dirs.Secrets, secretsDir},
	} {
		if filepath.IsAbs(dir.host) {
			v.Binds = append(v.Binds, shim.Bind{Source: dir.host, Path: dir.inTask, Writable: true})
		}
	}
	for i, m := range c.GetMounts() {
		field := fmt.Sprintf("config.mount[%d]", i)
		source, err := hostPath(field+".host_path", m.GetHostPath())
		if err != nil {
			return err
		}
		if path := m.GetPath(); !filepath.IsAbs(path) || filepath.Clean(path) == "/" {
			return problem.New(problem.Invalid, field+".path", "%q is not an absolute path below /", path)
		}
		v.Binds = append(v.Binds, shim.Bind{Source: source, Path: filepath.Clean(m.GetPath()), Writable: m.GetWritable(), Field: field + ".path"})
	}
	for _, p := range c.GetReadOnlyPaths() {
		if !filepath.IsAbs(p) {
			return problem.New(problem.Invalid, "config.read_only_paths", "%q is not an absolute path", p)
		}
		v.ReadOnlyPaths = append(v.ReadOnlyPaths, filepath.Clean(p))
	}
	return nil
}

// resolverBinds exposes the host's DNS configuration. If /etc/resolv.conf is a symlink into /run,
// which the task cannot see, its target is mounted.
func resolverBinds(c *execConfig) []shim.Bind {
	const file = "/etc/resolv.conf"
	target, err := filepath.EvalSymlinks(file)
	if err != nil {
		return nil
	}
	if c.GetRootfs() != "" {
		if _, err := os.Stat(c.GetRootfs() + file); err != nil {
			return nil
		}
		return []shim.Bind{{Source: target, Path: file, Optional: true}}
	}
	if strings.HasPrefix(target, "/run/") {
		return []shim.Bind{{Source: target, Path: target, Optional: true}}
	}
	return nil
}

// hostPath resolves a path on the host to one without symlinks.
func hostPath(field, path string) (string, error) {
	if !filepath.IsAbs(path) {
		return "", problem.New(problem.Invalid, field, "%q is not an absolute path", path)
	}
	resolved, err := filepath.EvalSymlinks(path)
	if err != nil {
		return "", problem.New(problem.Invalid, field, "cannot resolve %s on the host: %w", path, errors.Unwrap(err))
	}
	return resolved, nil
}

// resolveUser looks up the user and groups in the task's file system. It also accepts numeric IDs.
func resolveUser(name, root string, p *shim.Process) error {
	if name == "" {
		p.UID, p.GID = defaultUser.Uid, defaultUser.Gid
		return nil
	}
	u, err := accounts(root).User(name, defaultUser)
	if err != nil {
		return problem.New(problem.Invalid, "user", "%q: %s", name, err.Error()).
			WithRemedy("use a user that exists on the node or in the rootfs, or numeric IDs such as 1000:1000")
	}
	p.UID, p.GID, p.Groups = u.Uid, u.Gid, u.Sgids
	return nil
}

// accounts returns the users and groups of a rootfs, or else the host's.
func accounts(root string) rootfs.Accounts { return rootfs.ReadAccounts(filepath.Join("/", root)) }

func rlimits(t *drivers.Task, r *berthv1.ExecRlimits) (list []shim.Rlimit) {
	if r == nil {
		r = &berthv1.ExecRlimits{}
	}
	if r.Memlock == nil && grant.PinsMemory(t) {
		list = append(list, shim.Rlimit{Resource: unix.RLIMIT_MEMLOCK, Value: grant.MaxMemlock()})
	}
	for _, l := range []struct {
		resource int
		value    *uint64
	}{
		{unix.RLIMIT_NOFILE, r.Nofile}, {unix.RLIMIT_NPROC, r.Nproc}, {unix.RLIMIT_CORE, r.Core},
		{unix.RLIMIT_MEMLOCK, r.Memlock}, {unix.RLIMIT_STACK, r.Stack}, {unix.RLIMIT_FSIZE, r.Fsize},
		{unix.RLIMIT_MSGQUEUE, r.Msgqueue}, {unix.RLIMIT_SIGPENDING, r.Sigpending},
	} {
		if l.value != nil {
			list = append(list, shim.Rlimit{Resource: l.resource, Value: *l.value})
		}
	}
	return list
}
