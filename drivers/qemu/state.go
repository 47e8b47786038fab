package qemu

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cgroup"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/hostproc"
	"github.com/berthd/berth/internal/lib/jsonfile"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// stateDir is a task's state directory and QEMU's working directory. It is the source of truth for
// the task: each step is recorded there before it is performed.
type stateDir string

// The driver's files. Package machine defines the others.
const (
	lockFile     = "lock"          // locked for the lifetime of QEMU
	recordFile   = "machine.json"  // record
	exitFile     = "exit.json"     // the exit status; the task has exited once it exists
	preparedFile = "prepared.json" // the result of Prepare
	errorsFile   = "qemu.log"      // QEMU's own output
	suspendFile  = "suspended"     // memory and device state of a suspended VM
	partSuffix   = ".part"         // marks an incomplete file
)

// Phases of a record.
const (
	// phaseStarting: nothing is committed; the next Start cleans up.
	phaseStarting = "starting"
	// phaseRunning: QEMU has started, and its vCPUs may have run.
	phaseRunning = "running"
	// phaseSuspending: memory is being written to suspendFile.part. QEMU holds the valid state.
	phaseSuspending = "suspending"
	// phaseSuspended: suspendFile holds the valid state; any remaining QEMU is stale.
	phaseSuspended = "suspended"
	// phaseResuming: QEMU is loading suspendFile, which is still valid because no vCPU has run.
	phaseResuming = "resuming"
	// phaseSending: the VM is migrating away, and is still complete here (migrate_out.go).
	phaseSending = "sending"
	// phaseReceiving: the VM is arriving or has arrived; no vCPU has run here (migrate_in.go).
	phaseReceiving = "receiving"
	// phaseStopped: the VM is off; a QEMU runs only while its disks are open (stopped.go).
	phaseStopped = "stopped"
)

// record is the persistent state of a started task.
type record struct {
	Version int       `json:"version"`
	Phase   string    `json:"phase"`
	Boot    string    `json:"boot"` // the host's boot id
	PID     int       `json:"pid"`
	Started time.Time `json:"started"`
	// User is the user of the last QEMU; see userOf.
	User *hostUser `json:"user,omitempty"`
	// Paused means that the vCPUs should be stopped. Why is the human-readable reason.
	Paused bool   `json:"paused,omitempty"`
	Why    string `json:"why,omitempty"`
	// Inactive means that the VM arrived paused, and that QEMU takes over its shared disks only when it resumes.
	Inactive bool `json:"inactive,omitempty"`
	// Resuming means that QEMU was launched for snapshot.Index.Resume, which has yet to be cleared.
	Resuming bool `json:"resuming,omitempty"`
	// Unmergeable means that QEMU was launched with mem-merge=off, which earlier releases did not set.
	Unmergeable bool `json:"unmergeable,omitempty"`
	// Killed means that the driver is killing QEMU.
	Killed bool `json:"killed,omitempty"`
	// RestBy is the deadline of an incoming post-copy migration; zero once all memory has arrived
	// (migrate_postcopy.go).
	RestBy time.Time `json:"rest_by,omitzero"`
	// Ready means that the VM was ready on the migration source.
	Ready bool `json:"ready,omitempty"`
	// From is the source task of a migration.
	From string `json:"from,omitempty"`
	// Machine is the VM's current hardware, which a QEMU that resumes it must match. Config is the
	// corresponding part of the task's config.
	Machine *machine.Machine    `json:"machine,omitempty"`
	Config  *berthv1.QemuConfig `json:"config,omitempty"`
	// Hardware is what Machine was built from; see the method hardware.
	Hardware machine.Hardware `json:"hardware,omitzero"`
	// Plugging is a hotplug in progress. Only QEMU knows whether it has completed.
	Plugging *machine.Part `json:"plugging,omitempty"`
	// Taps and Bound are host changes to undo.
	Taps  []string  `json:"taps,omitempty"`
	Bound []binding `json:"bound,omitempty"`
}

func (s stateDir) path(file string) string { return filepath.Join(string(s), file) }

// write replaces a file atomically and durably.
func (s stateDir) write(file string, v any) error {
	if err := jsonfile.Write(s.path(file), v, 0o600, atomicfile.SyncDir); err != nil {
		return unavailable("saving the VM's state", err)
	}
	return nil
}

// read decodes a file into v and reports whether the file exists.
func (s stateDir) read(file string, v any) (bool, error) {
	err := jsonfile.Read(s.path(file), v)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, problem.New(problem.Internal, "", "reading the VM's state: %w", err)
	}
	return true, nil
}

// record returns the task's record, or nil if there is none.
func (s stateDir) record() (*record, error) {
	r := &record{}
	ok, err := s.read(recordFile, r)
	if !ok || err != nil {
		return nil, err
	}
	if r.Version > handleVersion {
		return nil, problem.New(problem.Unsupported, "", "the VM was started by a newer qemu driver (record version %d)", r.Version).
			WithRemedy("upgrade the agent")
	}
	return r, nil
}

// find returns the record of a started task, or nil if there is no valid one. The records of
// exited and suspended VMs stay valid across host reboots.
func (s stateDir) find() (*record, error) {
	r, err := s.record()
	if r == nil || err != nil {
		return nil, err
	}
	if s.exit() != nil {
		return r, nil
	}
	rebooted := r.Boot != hostproc.BootID() // the host has rebooted
	switch r.Phase {
	case phaseStarting:
		return nil, nil
	case phaseSuspended:
		return r, nil
	case phaseSuspending, phaseResuming:
		if _, err := os.Stat(s.path(suspendFile)); err == nil && (rebooted || !s.alive()) {
			r.Phase, r.PID = phaseSuspended, 0
			return r, nil
		}
	}
	if rebooted {
		return nil, nil
	}
	return r, nil
}

func (r *record) handle() *drivers.Handle {
	return &drivers.Handle{Driver: name, Version: handleVersion, PID: r.PID, StartedAt: r.Started}
}

// exit returns the recorded exit status, or nil.
func (s stateDir) exit() *drivers.Exit {
	e := &drivers.Exit{}
	if ok, err := s.read(exitFile, e); !ok || err != nil {
		return nil
	}
	return e
}

// alive reports whether QEMU holds its lock. Unlike a pid check, this is safe against pid reuse.
func (s stateDir) alive() bool { return hostproc.Locked(s.path(lockFile)) }

// lock takes the lock for a new QEMU.
func (s stateDir) lock() (*os.File, error) {
	f, err := os.OpenFile(s.path(lockFile), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, unavailable("locking the task's state directory", err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		return nil, problem.New(problem.Conflict, "task", "another process is starting the VM")
	}
	return f, nil
}

// clear removes all files except those in keep.
func (s stateDir) clear(keep ...string) error {
	entries, err := os.ReadDir(string(s))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	kept := map[string]bool{}
	for _, k := range keep {
		kept[k] = true
	}
	for _, e := range entries {
		if !kept[e.Name()] {
			err = errors.Join(err, os.RemoveAll(s.path(e.Name())))
		}
	}
	if err != nil {
		return unavailable("clearing the task's state directory", err)
	}
	return nil
}

// killTimeout is how long killed processes may take to exit.
const killTimeout = 15 * time.Second

// kill kills QEMU and its helpers, and waits for QEMU to exit.
func (s stateDir) kill(ctx context.Context, group *cgroup.Group) error {
	killer := group.Killer()
	for started := time.Now(); ; {
		// Kill repeatedly: a QEMU that is still starting may not have joined the cgroup yet.
		if err := killer.Kill(); err != nil {
			return unavailable("killing QEMU", err)
		}
		if !s.alive() {
			return nil
		}
		if time.Since(started) > killTimeout {
			return problem.New(problem.Unavailable, "", "QEMU did not exit within %s of being killed", killTimeout)
		}
		if delay.Sleep(ctx, 5*time.Millisecond) != nil {
			return ctx.Err()
		}
	}
}

// logTail returns the last lines of QEMU's output.
func (s stateDir) logTail() string {
	const limit = 500
	f, err := os.Open(s.path(errorsFile))
	if err != nil {
		return ""
	}
	defer f.Close()
	end, _ := f.Seek(0, 2)
	b := make([]byte, min(end, limit))
	_, _ = f.ReadAt(b, end-int64(len(b)))
	text := strings.Trim(strings.ToValidUTF8(string(b), "?"), "\x00 \n")
	if end > limit {
		if _, rest, ok := strings.Cut(text, "\n"); ok {
			text = rest
		}
	}
	return text
}

func unavailable(operation string, err error) error {
	return problem.New(problem.Unavailable, "", "%w", fmt.Errorf("%s: %w", operation, err))
}
