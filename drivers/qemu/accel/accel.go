// Package accel determines whether KVM is usable.
//
// Opening /dev/kvm is not enough: on a host that is itself a VM, KVM may emulate every
// instruction, which is slower than QEMU's own emulation and makes guests hang. A child process
// therefore runs a loop of 100,000 iterations in a minimal VM and counts the emulated
// instructions. The child is this binary, re-executed under another name, and is killed if it
// hangs. It is timed by CPU time, so that a busy host is not mistaken for one without KVM.
package accel

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/hostproc"
	"github.com/berthd/berth/internal/lib/jsonfile"
	"github.com/berthd/berth/internal/lib/reexec"
)

// Name is the name under which the binary is re-executed as the child.
const Name = "berth-kvm-probe"

const (
	// cpuSeconds limits the child's CPU time. The loop takes under a millisecond in hardware, and
	// about 0.2 s if it is emulated.
	cpuSeconds = 2
	// deadline limits the wall time of a child that hangs or gets no CPU.
	deadline = 5 * time.Second
	// maxEmulated is the number of emulated instructions to tolerate; there are always a few.
	maxEmulated = 100
	// maxLoopTime limits the loop's time on kernels without an emulation counter (before 5.14).
	maxLoopTime = 50 * time.Millisecond
)

// Result reports whether KVM is usable, and if not, why and what to do about it.
type Result struct {
	OK             bool
	Reason, Remedy string
}

// sample is the child's measurement.
type sample struct {
	// Error is set if the measurement failed.
	Error string `json:"error,omitempty"`
	// Busy means that the kernel refused to create a VM with EBUSY.
	Busy bool `json:"busy,omitempty"`
	// Emulated is the number of emulated instructions, or -1 if the kernel does not report it.
	Emulated int64         `json:"emulated"`
	Took     time.Duration `json:"took"`
}

// Helper is the child.
var Helper = reexec.Named(Name, func() int {
	limit := unix.Rlimit{Cur: cpuSeconds, Max: cpuSeconds}
	if err := unix.Setrlimit(unix.RLIMIT_CPU, &limit); err != nil {
		return 1
	}
	if err := json.NewEncoder(os.Stdout).Encode(measure()); err != nil {
		return 1
	}
	return 0
})

// Probe reports whether KVM is usable on this host. If cache is not empty, a completed measurement is
// stored in that file until the host reboots. An error is not stored, because its cause can end without
// a reboot: another hypervisor may release the CPU, or an upgrade may correct the probe.
func Probe(ctx context.Context, cache string) Result {
	f, err := os.OpenFile("/dev/kvm", os.O_RDWR, 0)
	if err != nil {
		return openFailure(err, os.DirFS("/"))
	}
	f.Close()
	boot := hostproc.BootID()
	if s, ok := load(cache, boot); ok {
		return evaluate(s, nil)
	}
	s, err := run(ctx)
	if ctx.Err() != nil {
		return Result{Reason: "the probe did not run", Remedy: remedyRetry}
	}
	if err == nil && s.Error == "" {
		save(cache, boot, s)
	}
	return evaluate(s, err)
}

// errTimeout means that the child did not finish. The host may just be busy, so the probe is
// retried.
var errTimeout = fmt.Errorf("the probe VM did not finish within %v", deadline)

var errSlow = fmt.Errorf("KVM is too slow: a short loop took %d s of CPU time", cpuSeconds)

// run measures in a child process.
func run(ctx context.Context) (sample, error) {
	ctx, cancel := context.WithTimeout(ctx, deadline)
	defer cancel()
	var out strings.Builder
	cmd := exec.CommandContext(ctx, "/proc/self/exe")
	cmd.Args, cmd.Env, cmd.Stdout = []string{Name}, []string{}, &out
	cmd.WaitDelay = time.Second
	var s sample
	if err := cmd.Run(); err != nil {
		if ctx.Err() != nil {
			return s, errTimeout
		}
		if p := cmd.ProcessState; p != nil && p.UserTime()+p.SystemTime() >= cpuSeconds*time.Second {
			return s, errSlow
		}
		return s, fmt.Errorf("running the probe VM: %w", err)
	}
	return s, json.Unmarshal([]byte(out.String()), &s)
}

func evaluate(s sample, err error) Result {
	switch {
	case errors.Is(err, errTimeout):
		return Result{Reason: err.Error(), Remedy: remedyRetry}
	case errors.Is(err, errSlow):
		return Result{Reason: err.Error(), Remedy: remedyNesting}
	case err != nil:
		return Result{Reason: err.Error(), Remedy: remedyKernelLog}
	case s.Busy:
		return Result{Reason: s.Error, Remedy: remedyOtherHypervisor}
	case s.Error != "":
		return Result{Reason: s.Error, Remedy: remedyKernelLog}
	case s.Emulated >= maxEmulated:
		return Result{
			Reason: fmt.Sprintf("KVM emulates guests instead of running them (%d instructions in a short loop): the host lacks nested virtualization", s.Emulated),
			Remedy: remedyNesting,
		}
	case s.Emulated < 0 && s.Took > maxLoopTime:
		return Result{Reason: fmt.Sprintf("KVM is too slow: a short loop took %v", s.Took.Round(time.Millisecond)), Remedy: remedyNesting}
	}
	return Result{OK: true}
}

// cacheEntry is the content of the cache file.
type cacheEntry struct {
	Boot   string  `json:"boot"`
	Sample *sample `json:"sample"`
}

func load(cache, boot string) (sample, bool) {
	var entry cacheEntry
	if jsonfile.Read(cache, &entry) != nil || entry.Sample == nil || boot == "" {
		return sample{}, false
	}
	return *entry.Sample, entry.Boot == boot
}

// save caches a measurement. If that fails, the next agent probes again.
func save(cache, boot string, s sample) {
	if cache == "" {
		return
	}
	if os.MkdirAll(filepath.Dir(cache), 0o700) != nil {
		return
	}
	_ = jsonfile.Write(cache, cacheEntry{boot, &s}, 0o600, atomicfile.NoSync)
}
