package exec

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/exec/shim"
	"github.com/berthd/berth/drivers/internal/grant"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/memfd"
	"github.com/berthd/berth/problem"
)

// Start implements drivers.Driver.
func (d *Driver) Start(ctx context.Context, t *drivers.Task) (*drivers.Handle, error) {
	dir := stateDir(t.Dirs.State)
	if r, ok, err := dir.awaitRecord(ctx); err != nil {
		return nil, err
	} else if ok {
		if _, err := d.track(t, func() {}); err != nil {
			return nil, err
		}
		return r.handle(), nil
	}
	spec, err := d.resolve(t)
	if err != nil {
		return nil, err
	}
	if len(t.OwnedFiles) > 0 {
		if err := accounts(spec.Rootfs).Chown(t.OwnedFiles, spec.UID, spec.GID); err != nil {
			return nil, err
		}
	}
	// The directory's contents are from an earlier host boot or a failed start.
	if err := d.destroy(ctx, t); err != nil {
		return nil, err
	}
	reap, err := d.launch(ctx, t, spec)
	if err != nil {
		cleanupCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), killTimeout)
		defer cancel()
		if cerr := d.Remove(cleanupCtx, t, nil); cerr != nil {
			d.log.Error("cannot clean up after a failed start", "task", t.ID, "error", cerr)
		}
		return nil, err
	}
	if _, err := d.track(t, reap); err != nil {
		return nil, err
	}
	r, ok := dir.find()
	if !ok {
		return nil, problem.New(problem.Internal, "", "the shim reported a successful start but wrote no record")
	}
	return r.handle(), nil
}

// awaitRecord returns the record of a previously started task. If the shim is still starting, it
// waits until the shim has written the record.
func (s stateDir) awaitRecord(ctx context.Context) (*record, bool, error) {
	for {
		if r, ok := s.find(); ok {
			return r, true, nil
		}
		if err := s.checkVersion(); err != nil {
			return nil, false, err
		}
		if !s.alive() {
			r, ok := s.find()
			return r, ok, nil
		}
		if delay.Sleep(ctx, pollInterval) != nil {
			return nil, false, ctx.Err()
		}
	}
}

// launch creates the task's cgroup and starts its shim. After a failure, Remove cleans up.
func (d *Driver) launch(ctx context.Context, t *drivers.Task, spec *shim.Spec) (func(), error) {
	dir := stateDir(t.Dirs.State)
	lock, ok, err := dir.lock()
	if err != nil {
		return nil, unavailable("locking the task's state directory", err)
	} else if !ok {
		return nil, problem.New(problem.Conflict, "task", "another process is starting the task")
	}
	defer lock.Close()
	host, err := d.cgroups()
	if err != nil {
		return nil, unavailable("detecting cgroups", err)
	}
	defer host.Hold()()
	if err := d.makeGroup(t, spec); err != nil {
		return nil, err
	}
	if err := makeDirs(t, spec); err != nil {
		return nil, unavailable("preparing the task's directories", err)
	}
	return startShim(ctx, dir, spec, lock)
}

func (d *Driver) makeGroup(t *drivers.Task, spec *shim.Spec) error {
	host, err := d.cgroups()
	if err != nil {
		return problem.New(problem.Unavailable, "", "%w", err)
	}
	c, err := decode(t)
	if err != nil {
		return err
	}
	group, shims := host.TaskGroup(t.ID, t.BestEffort != nil), host.Group(shimGroup)
	if err := errors.Join(shims.Make(), group.Make()); err != nil {
		return unavailable("creating the task's cgroup", err)
	}
	if err := group.Set(grant.Limits(t, c.GetCpuHardLimit())); err != nil {
		return problem.New(problem.Unavailable, "resources", "applying the task's resource limits: %w", err)
	}
	if err := d.confineDevices(group, t); err != nil {
		return unavailable("restricting the task's devices", err)
	}
	spec.ShimProcs, spec.TaskProcs = shims.Procs(), group.Procs()
	spec.Killer, spec.OOMFile = group.Killer(), group.OOMFile()
	return nil
}

// makeDirs gives the task's user ownership of its writable directories.
func makeDirs(t *drivers.Task, spec *shim.Spec) error {
	tmp := filepath.Join(t.Dirs.Task, "tmp")
	if info, err := os.Lstat(tmp); err == nil && !info.IsDir() { // an earlier run has replaced it, possibly with a symlink
		if err := os.Remove(tmp); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(tmp, 0o777); err != nil {
		return err
	}
	if err := os.Chmod(tmp, 0o777|os.ModeSticky); err != nil {
		return err
	}
	if err := os.MkdirAll(stateDir(t.Dirs.State).path(shim.RootDir), 0o700); err != nil {
		return err
	}
	if spec.UID == 0 {
		return nil
	}
	for _, dir := range []string{t.Dirs.Task, t.Dirs.Secrets} {
		if dir == "" {
			continue
		}
		if err := os.Chown(dir, spec.UID, spec.GID); err != nil {
			return err
		}
	}
	if t.Dirs.Shared == "" {
		return nil
	}
	// Tasks with different users share this directory.
	return os.Chmod(t.Dirs.Shared, 0o777|os.ModeSticky)
}

// shimEnv keeps the shim's Go runtime small: one processor and an eagerly collected heap.
var shimEnv = []string{"GOMAXPROCS=1", "GOGC=25"}

// startShim starts a shim and returns once the task is running. The returned function waits for
// the shim to exit.
func startShim(ctx context.Context, dir stateDir, spec *shim.Spec, lock *os.File) (func(), error) {
	specFile, err := memfd.File("berth-shim", string(spec.Encode()))
	if err != nil {
		return nil, unavailable("passing the specification to the shim", err)
	}
	defer specFile.Close()
	status, statusW, err := os.Pipe()
	if err != nil {
		return nil, unavailable("starting the shim", err)
	}
	defer status.Close()
	defer statusW.Close()
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return nil, unavailable("starting the shim", err)
	}
	defer null.Close()
	log, err := os.OpenFile(dir.path(shim.LogFile), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, unavailable("starting the shim", err)
	}
	defer log.Close()
	attr := &syscall.SysProcAttr{Setsid: true}
	if spec.PIDPrivate {
		attr.Cloneflags = unix.CLONE_NEWPID
	}
	process, err := os.StartProcess(program(), []string{shim.ShimName}, &os.ProcAttr{
		Dir: string(dir), Env: shimEnv, Sys: attr,
		Files: []*os.File{null, log, log, specFile, statusW, lock},
	})
	if err != nil {
		return nil, unavailable("starting the shim", err)
	}
	statusW.Close()
	reap := sync.OnceFunc(func() { _, _ = process.Wait() })
	if err := awaitStart(ctx, status, process, dir); err != nil {
		reap()
		return nil, err
	}
	return reap, nil
}

// awaitStart reads the shim's start result. It kills the shim if ctx is cancelled first.
func awaitStart(ctx context.Context, status *os.File, process *os.Process, dir stateDir) error {
	defer context.AfterFunc(ctx, func() { _ = process.Kill() })()
	_, err := readFrame(status)
	switch {
	case err == nil && ctx.Err() == nil:
		return nil
	case ctx.Err() != nil:
		_ = process.Kill()
		return ctx.Err()
	case !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF):
		return err
	}
	_ = process.Kill()
	shimLog, _ := os.ReadFile(dir.path(shim.LogFile))
	messages := strings.TrimSpace(string(shimLog))
	if len(messages) > 500 {
		messages = messages[:500] + "..."
	}
	return problem.New(problem.Unavailable, "", "the shim exited during startup: %s", messages)
}

// readFrame reads a response, and converts AnswerFailure to an error.
func readFrame(r io.Reader) ([]byte, error) {
	header := make([]byte, shim.HeaderSize)
	if _, err := io.ReadFull(r, header); err != nil {
		return nil, err
	}
	n := int(header[1]) | int(header[2])<<8 | int(header[3])<<16 | int(header[4])<<24
	if n < 0 || n > shim.MaxOrder {
		return nil, problem.New(problem.Internal, "", "the shim's response has an invalid size of %d bytes", n)
	}
	content := make([]byte, n)
	if _, err := io.ReadFull(r, content); err != nil {
		return nil, err
	}
	switch header[0] {
	case shim.AnswerOK:
		return content, nil
	case shim.AnswerFailure:
		if f, ok := shim.DecodeFailure(content); ok {
			return nil, asProblem(f)
		}
	}
	return nil, problem.New(problem.Internal, "", "invalid response from the shim")
}
