package qemu

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers/cgroup"
	"github.com/berthd/berth/drivers/internal/grant"
	"github.com/berthd/berth/drivers/lease"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/sock"
)

// process is a child of this process.
type process struct {
	pid  int
	done chan struct{} // closed when the process has exited
	cmd  *exec.Cmd
}

// joinScript joins the cgroups and executes QEMU; $1 is the number of cgroup.procs files. If a
// restarted agent has already removed the cgroups, the script exits. It lifts the locked-memory
// limit because guest memory pinned by VFIO counts against it once QEMU has dropped root.
const joinScript = `umask 077; ulimit -l unlimited 2>/dev/null; n=$1; shift
while [ "$n" -gt 0 ]; do echo 0 >"$1" || exit 125; shift; n=$((n-1)); done
exec "$@"`

// incoming is the saved state that a VM resumes from instead of booting.
type incoming struct {
	memory *os.File // the suspend file; nil for a migration
}

// spawn starts QEMU in the cgroup and in a new session. QEMU inherits the lock.
//
// If the disks are leased, QEMU's parent is a guard that renews the lease (package lease).
func spawn(dir stateDir, r *record, host *machine.Host, group *cgroup.Group, lock *os.File, from *incoming, guard *leaseSpec) (*process, error) {
	m, migrating := r.Machine, from != nil && from.memory == nil
	files, source := []*os.File{lock}, "defer"
	if from != nil && !migrating {
		files, source = append(files, from.memory), "fd:4" // after 0, 1, 2 and the lock
	}
	taps, tapFDs, err := openTenantTaps(m, 3+len(files))
	for _, tap := range taps {
		defer tap.Close()
	}
	if err != nil {
		return nil, err
	}
	files = append(files, taps...)
	args := m.LineFor(machine.Launch{UID: r.User.UID, GID: r.User.GID, TapFDs: tapFDs}, host)
	if from != nil {
		args = append(args, "-incoming", source)
	}
	if guard == nil {
		return start(dir, group, files, 0, m.Binary, args)
	}
	args = lease.Guarded(guard.dir, guard.holder, migrating, len(files), m.Binary, args)
	return start(dir, group, files, syscall.CLONE_NEWPID, fmt.Sprintf("/proc/%d/exe", os.Getpid()), args)
}

// leaseSpec identifies the holder and directory of the lease on a VM's disks.
type leaseSpec struct {
	dir    string
	holder lease.Holder
}

// qemuPID returns the pid of the process that listens on the monitor socket. The driver's child
// may be the guard instead.
func qemuPID(ctx context.Context, dir stateDir) (int, error) {
	c, err := sock.Dial(ctx, string(dir), machine.SpareQMPSocket)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	raw, err := c.SyscallConn()
	if err != nil {
		return 0, err
	}
	var peer *unix.Ucred
	var perr error
	err = raw.Control(func(fd uintptr) { peer, perr = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	if err = errors.Join(err, perr); err != nil {
		return 0, err
	}
	return int(peer.Pid), nil
}

// start starts a program in the VM's cgroup and directory, with the new namespaces in flags.
func start(dir stateDir, group *cgroup.Group, files []*os.File, flags uintptr, program string, args []string) (*process, error) {
	procs := group.Procs()
	line := append([]string{"-c", joinScript, "sh", strconv.Itoa(len(procs))}, procs...)
	line = append(append(line, program), args...)
	log, err := os.OpenFile(dir.path(errorsFile), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	cmd := exec.Command("/bin/sh", line...)
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = string(dir), log, log, files
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=/", "LC_ALL=C"}
	if dir := os.Getenv("QEMU_MODULE_DIR"); dir != "" { // block drivers such as rbd are modules
		cmd.Env = append(cmd.Env, "QEMU_MODULE_DIR="+dir)
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Cloneflags: flags}
	if groups, _ := os.Getgroups(); len(groups) > 0 { // swtpm would keep them
		cmd.SysProcAttr.Credential = &syscall.Credential{}
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	// VFIO pins all guest memory, and QEMU loses CAP_IPC_LOCK when it changes its user. A device may
	// be hotplugged later, so every VM gets the limit. If this fails, QEMU reports the mapping error.
	limit := grant.MaxMemlock()
	_ = unix.Prlimit(cmd.Process.Pid, unix.RLIMIT_MEMLOCK, &unix.Rlimit{Cur: limit, Max: limit}, nil)
	p := &process{pid: cmd.Process.Pid, done: make(chan struct{}), cmd: cmd}
	go func() { // exits with the process
		defer close(p.done)
		_ = cmd.Wait()
	}()
	return p, nil
}

// reap waits for the process to exit.
func (p *process) reap() { <-p.done }

// exitStatus describes how the process exited.
func (p *process) exitStatus() string { return p.cmd.ProcessState.String() }
