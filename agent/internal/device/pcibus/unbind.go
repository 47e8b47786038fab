package pcibus

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"time"

	"golang.org/x/sys/unix"
)

// ErrUnbinding means that a driver is still releasing a function. NVIDIA's driver waits without a
// limit while anything uses the GPU, and that wait cannot be interrupted.
var ErrUnbinding = errors.New("its driver has not released it")

// Unbinding reports whether a driver is releasing a function, also if an earlier agent process requested
// that. The function then appears to have no driver, and access to some of its attributes blocks.
func (b Bus) Unbinding(address string) bool {
	dir, err := os.Open(b.Path(address))
	if err != nil {
		return false
	}
	defer unlock(dir)
	return errors.Is(unix.Flock(int(dir.Fd()), unix.LOCK_SH|unix.LOCK_NB), unix.EWOULDBLOCK)
}

// unlock does not rely on Close, because a process that is being started may share the descriptor.
func unlock(dir *os.File) {
	_ = unix.Flock(int(dir.Fd()), unix.LOCK_UN)
	_ = dir.Close()
}

func (b Bus) checkNotUnbinding(address string) error {
	if b.Unbinding(address) {
		return fmt.Errorf("%s: %w", address, ErrUnbinding)
	}
	return nil
}

// unbind detaches a function from its driver. After the timeout, it returns ErrUnbinding and leaves the write in flight.
func (b Bus) unbind(address string) error {
	if b.Link(address, "driver") == "" {
		return nil
	}
	if b.Busy(address) { // the write would block until that process exits
		return fmt.Errorf("%s is in use by another process", address)
	}
	done, timeout := make(chan error, 1), cmp.Or(b.UnbindTimeout, time.Minute)
	go func() { done <- b.writeUnbind(address) }()
	select {
	case err := <-done:
		return err
	case <-time.After(timeout):
		return fmt.Errorf("%w within %v", ErrUnbinding, timeout)
	}
}

// writeUnbind writes in a child process, because a thread that is blocked in the driver would keep the
// agent from exiting. The child inherits a lock on the function's directory, which Unbinding tests.
func (b Bus) writeUnbind(address string) error {
	dir, err := os.Open(b.Path(address))
	if err != nil {
		return err
	}
	defer unlock(dir)
	if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX); err != nil {
		return fmt.Errorf("locking %s: %w", dir.Name(), err)
	}
	file := b.Path(address, "driver/unbind")
	if b.Store != nil {
		return b.Store(file, address)
	}
	cmd := exec.Command("/bin/sh", "-c", `echo "$1" >"$2"`, "berth-unbind", address, file)
	cmd.ExtraFiles = []*os.File{dir}
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("writing %s: %w: %s", file, err, bytes.TrimSpace(out))
	}
	return nil
}
