package exec

import (
	"os"
	"sync"

	"github.com/berthd/berth/internal/lib/memfd"
)

var embeddedFile = sync.OnceValues(func() (*os.File, error) { return memfd.Executable("berth-shim", embedded) })

// program returns the shim executable: the embedded small program, or this binary if none is
// embedded or the host forbids executing from memory (vm.memfd_noexec). Both behave the same; the
// small one starts faster.
func program() string {
	if embedded != "" {
		if f, err := embeddedFile(); err == nil {
			return memfd.Path(f)
		}
	}
	return "/proc/self/exe"
}

// ShimProgram returns the path of the shim executable, which also copies the logs of containers.
func ShimProgram() string { return program() }
