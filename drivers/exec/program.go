package exec

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// program returns the shim executable: the embedded small program, or this binary if none is
// embedded or the host forbids executing from memory (vm.memfd_noexec). Both behave the same; the
// small one starts faster.
var program = sync.OnceValue(func() string {
	if embedded != "" {
		if path, err := memfdExecutable([]byte(embedded)); err == nil {
			return path
		}
	}
	return "/proc/self/exe"
})

// memfdExecutable stores a program in a memfd for the lifetime of this process, and returns a path
// that works for this process and its children.
func memfdExecutable(content []byte) (string, error) {
	// A child that held the file open for writing between fork and exec would make executing it
	// fail.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	f, err := memoryFile(content, unix.MFD_EXEC)
	if errors.Is(err, unix.EINVAL) { // before Linux 6.3 every memfd is executable
		f, err = memoryFile(content, 0)
	}
	if err != nil {
		return "", err
	}
	defer f.Close()
	fd, err := unix.Open(fmt.Sprintf("/proc/self/fd/%d", f.Fd()), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), fd), nil
}

// ShimProgram returns the path of the shim executable, which also copies the logs of containers.
func ShimProgram() string { return program() }
