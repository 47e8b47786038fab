package shim

import (
	"errors"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// dropPrivileges switches only the calling thread to the task's user and capabilities. The seccomp
// filter must allow every system call that follows its installation.
func dropPrivileges(p *Process) *Failure {
	for c := range 64 {
		if p.Bounding&(1<<c) != 0 {
			continue
		}
		if err := unix.Prctl(unix.PR_CAPBSET_DROP, uintptr(c), 0, 0, 0); errors.Is(err, unix.EINVAL) {
			break // past the kernel's last capability
		} else if err != nil {
			return failure(kindUnavailable, "", "dropping capabilities", err)
		}
	}
	if p.NoNewPrivileges {
		if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
			return failure(kindUnavailable, "config.no_new_privileges", "setting no_new_privs", err)
		}
	}
	if f := installSeccomp(p.Seccomp); f != nil {
		return f
	}
	if err := switchUser(p); err != nil {
		return failure(kindUnavailable, "user", "switching to user "+itoa(p.UID)+", group "+itoa(p.GID), err)
	}
	return nil
}

func switchUser(p *Process) error {
	// Keep the capabilities across the user change; capset reduces them afterwards.
	if err := unix.Prctl(unix.PR_SET_KEEPCAPS, 1, 0, 0, 0); err != nil {
		return err
	}
	groups := make([]uint32, len(p.Groups)+1)
	for i, g := range p.Groups {
		groups[i] = uint32(g)
	}
	// Use raw system calls: the wrappers in package syscall change every thread.
	if _, _, errno := syscall.RawSyscall(unix.SYS_SETGROUPS, uintptr(len(p.Groups)), uintptr(unsafe.Pointer(&groups[0])), 0); errno != 0 {
		return errno
	}
	gid, uid := uintptr(p.GID), uintptr(p.UID)
	if _, _, errno := syscall.RawSyscall(unix.SYS_SETRESGID, gid, gid, gid); errno != 0 {
		return errno
	}
	if _, _, errno := syscall.RawSyscall(unix.SYS_SETRESUID, uid, uid, uid); errno != 0 {
		return errno
	}
	keep := p.Ambient
	if p.UID == 0 {
		keep = p.Bounding
	}
	return setCapabilities(keep, p.Ambient)
}

// setCapabilities sets the permitted and effective sets to keep, and raises the ambient set.
func setCapabilities(keep, ambient uint64) error {
	var caps [2]unix.CapUserData
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	if err := unix.Capget(&header, &caps[0]); err != nil {
		return err
	}
	for i := range caps {
		// The agent itself may run with a reduced set, which cannot be exceeded.
		mask := uint32(keep>>(32*i)) & caps[i].Permitted
		caps[i] = unix.CapUserData{Effective: mask, Permitted: mask, Inheritable: uint32(ambient>>(32*i)) & mask}
	}
	if err := unix.Capset(&header, &caps[0]); err != nil {
		return err
	}
	if err := unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0); err != nil {
		return err
	}
	for c := range 64 {
		if caps[c/32].Inheritable&(1<<(c%32)) == 0 {
			continue
		}
		if err := unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_RAISE, uintptr(c), 0, 0); err != nil {
			return err
		}
	}
	return nil
}

func installSeccomp(program []byte) *Failure {
	if len(program) == 0 {
		return nil
	}
	prog := unix.SockFprog{Len: uint16(len(program) / 8), Filter: (*unix.SockFilter)(unsafe.Pointer(&program[0]))}
	if err := unix.Prctl(unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(&prog)), 0, 0); err != nil {
		return failure(kindUnavailable, "config.seccomp", "installing the filter", err)
	}
	return nil
}

// kernelSigaction is the kernel's struct sigaction. The zero value is the default action.
type kernelSigaction struct {
	handler  uintptr
	flags    uint64
	restorer uintptr
	mask     uint64
}

func setSignal(sig int, handler uintptr) {
	act := kernelSigaction{handler: handler}
	_, _, _ = syscall.RawSyscall6(unix.SYS_RT_SIGACTION, uintptr(sig), uintptr(unsafe.Pointer(&act)), 0, 8, 0, 0)
}

// ignoreSignals protects the shim from signals sent by a task of the same user; only SIGKILL from
// outside the namespace terminates it. os/signal would cost a goroutine and a thread.
func ignoreSignals() {
	for _, sig := range []unix.Signal{
		unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGTERM, unix.SIGUSR1, unix.SIGUSR2, unix.SIGALRM,
		unix.SIGPIPE, unix.SIGTSTP, unix.SIGTTIN, unix.SIGTTOU, unix.SIGVTALRM, unix.SIGIO, unix.SIGPWR,
	} {
		const sigIgn = 1
		setSignal(int(sig), sigIgn)
	}
}

// resetSignals restores the default actions for the task, because ignored signals survive
// execve.
func resetSignals() {
	for sig := 1; sig <= 64; sig++ {
		setSignal(sig, 0)
	}
	var none uint64
	const sigSetmask = 2
	_, _, _ = syscall.RawSyscall6(unix.SYS_RT_SIGPROCMASK, sigSetmask, uintptr(unsafe.Pointer(&none)), 0, 8, 0, 0)
}
