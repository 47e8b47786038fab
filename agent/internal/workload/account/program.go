package account

import (
	"os"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/lib/atomicfile"
)

// Program returns a function for Hook.Program. Its first call copies the small program that shim returns to file,
// because a file in memory cannot be mounted. Without that program or a copy that can be executed, the result is the
// agent's own executable, which starts more slowly. shim may be nil.
func Program(shim func() string, file string) func() (string, error) {
	copied := sync.OnceValue(func() bool {
		if shim == nil || shim() == "/proc/self/exe" {
			return false
		}
		content, err := os.ReadFile(shim())
		if err != nil {
			return false
		}
		// A child that inherited the open file between fork and exec would make executing it fail.
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()
		return atomicfile.Write(file, content, 0o555, atomicfile.NoSync) == nil && unix.Access(file, unix.X_OK) == nil
	})
	return func() (string, error) {
		if copied() {
			return file, nil
		}
		return os.Executable()
	}
}
