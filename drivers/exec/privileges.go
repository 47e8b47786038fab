package exec

import (
	"os"
	"slices"
	"strings"
	"sync"

	seccomp "github.com/elastic/go-seccomp-bpf"
	"github.com/elastic/go-seccomp-bpf/arch"
	"github.com/moby/sys/capability"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/problem"
)

// defaultCapabilities are the capabilities of root in a task. They suffice for servers that start
// as root and switch users, and grant no access outside the task.
var defaultCapabilities = []capability.Cap{
	capability.CAP_CHOWN, capability.CAP_DAC_OVERRIDE, capability.CAP_FOWNER, capability.CAP_FSETID,
	capability.CAP_KILL, capability.CAP_SETGID, capability.CAP_SETUID, capability.CAP_SETPCAP,
	capability.CAP_SETFCAP, capability.CAP_NET_BIND_SERVICE, capability.CAP_SYS_CHROOT,
}

// capabilities returns the task's bounding set, and the ambient set of a non-root user, which
// holds the capabilities added by name.
func capabilities(c *execConfig, uid int) (bounding, ambient uint64, err error) {
	for _, d := range defaultCapabilities {
		bounding |= 1 << d
	}
	drop, err := capMask("config.cap_drop", c.GetCapDrop())
	if err != nil {
		return 0, 0, err
	}
	add, err := capMask("config.cap_add", c.GetCapAdd())
	if err != nil {
		return 0, 0, err
	}
	bounding = bounding&^drop | add
	if uid != 0 {
		ambient = add
	}
	return bounding, ambient, nil
}

func capMask(field string, names []string) (uint64, error) {
	var mask uint64
	for _, name := range names {
		short := strings.TrimPrefix(strings.ToLower(name), "cap_")
		if short == "all" {
			for _, c := range capability.ListKnown() {
				mask |= 1 << c
			}
			continue
		}
		found := false
		for _, c := range capability.ListKnown() {
			if c.String() == short {
				mask |= 1 << c
				found = true
			}
		}
		if !found {
			return 0, problem.New(problem.Invalid, field, "%q is not a capability", name).
				WithRemedy("use a name such as net_bind_service, or all")
		}
	}
	return mask, nil
}

// deniedSyscalls administer the host, inspect other processes or have a history of
// vulnerabilities. All other system calls are allowed.
var deniedSyscalls = []string{
	"acct", "add_key", "bpf", "clock_settime", "create_module", "delete_module",
	"finit_module", "fsconfig", "fsmount", "fsopen", "fspick", "get_kernel_syms", "init_module",
	"io_uring_enter", "io_uring_register", "io_uring_setup", "ioperm", "iopl", "kcmp", "kexec_file_load",
	"kexec_load", "keyctl", "lookup_dcookie", "mount", "mount_setattr", "move_mount",
	"name_to_handle_at", "nfsservctl", "open_by_handle_at", "open_tree", "perf_event_open", "pivot_root",
	"process_vm_readv", "process_vm_writev", "query_module", "quotactl", "quotactl_fd", "reboot", "request_key",
	"setns", "settimeofday", "stime", "swapoff", "swapon", "sysfs", "syslog", "umount", "umount2", "unshare",
	"uselib", "userfaultfd", "vhangup", "vm86", "vm86old", "_sysctl",
}

func seccompAvailable() bool {
	if _, err := arch.GetInfo(""); err != nil {
		return false
	}
	_, err := os.Stat("/proc/sys/kernel/seccomp/actions_avail")
	return err == nil
}

// seccompFilter returns the encoded filter that a shim installs by default.
var seccompFilter = sync.OnceValues(profile{
	deniedNamespaces: unix.CLONE_NEWUSER | unix.CLONE_NEWNS | unix.CLONE_NEWNET | unix.CLONE_NEWPID | unix.CLONE_NEWIPC | unix.CLONE_NEWUTS | unix.CLONE_NEWCGROUP,
}.assemble)

// profile describes a seccomp filter by its exceptions from deniedSyscalls.
type profile struct {
	// allowed calls succeed, and missing ones fail with ENOSYS.
	allowed, missing []string
	// deniedNamespaces has the flags that clone and unshare must not have.
	deniedNamespaces uint64
}

// assemble returns the encoded filter.
func (p profile) assemble() ([]byte, error) {
	native, err := arch.GetInfo("")
	if err != nil {
		return nil, err
	}
	var names []string
	for _, n := range deniedSyscalls {
		if _, ok := native.SyscallNames[n]; ok && !slices.Contains(p.allowed, n) && !slices.Contains(p.missing, n) {
			names = append(names, n)
		}
	}
	flags := seccomp.ArgumentConditions{{Argument: 0, Operation: seccomp.BitsSet, Value: p.deniedNamespaces}}
	creators := []seccomp.NameWithConditions{{Name: "clone", Conditions: flags}}
	if slices.Contains(p.allowed, "unshare") {
		creators = append(creators, seccomp.NameWithConditions{Name: "unshare", Conditions: flags})
	}
	// A filter cannot inspect the flags of clone3. ENOSYS makes programs fall back to clone.
	const noSuchCall = seccomp.ActionErrno | seccomp.Action(unix.ENOSYS)
	policy := seccomp.Policy{DefaultAction: seccomp.ActionAllow, Syscalls: []seccomp.SyscallGroup{
		{Action: seccomp.ActionErrno, Names: names},
		{Action: noSuchCall, Names: append([]string{"clone3"}, p.missing...)},
		{Action: seccomp.ActionErrno, NamesWithCondtions: creators},
	}}
	program, err := policy.Assemble()
	if err != nil {
		return nil, err
	}
	// The library allows system calls of other architectures, such as 32-bit ones.
	const archOffset = 4
	program = append([]bpf.Instruction{
		bpf.LoadAbsolute{Off: archOffset, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: uint32(native.ID), SkipTrue: 1},
		bpf.RetConstant{Val: uint32(noSuchCall)},
	}, program...)
	raw, err := bpf.Assemble(program)
	if err != nil {
		return nil, err
	}
	return encodeBPF(raw), nil
}
