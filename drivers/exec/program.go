package exec

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// program is the file that is executed as a shim: the small program inside this binary, or
// this binary itself where it has none or the host lets nothing run from memory
// (vm.memfd_noexec). Both do the same; the small one starts sooner.
var program = sync.OnceValue(func() string {
	if embedded != "" {
		if path, err := executable([]byte(embedded)); err == nil {
			return path
		}
	}
	return "/proc/self/exe"
})

// executable puts a program into memory, for as long as this process lives, and gives a path at
// which this process and its children find it.
func executable(content []byte) (string, error) {
	// A child that had the file open for writing, between fork and exec, would keep it from
	// being executed.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	f, err := memoryFile(content, unix.MFD_EXEC)
	if errors.Is(err, unix.EINVAL) { // before Linux 6.3 all can be executed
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
