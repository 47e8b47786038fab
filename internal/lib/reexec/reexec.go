// Package reexec lets one executable also run as the small processes that it starts, such as task supervisors and
// parsers. A package declares its Process, and main passes all of them to Dispatch. A test binary that starts a
// helper does the same in TestMain.
//
// Many helpers outlive an upgrade, and agents recognize them by their command lines, so those must not change.
package reexec

import (
	"os"
	"runtime"
)

// Process is a helper process. Both functions receive the whole command line, which is never empty.
type Process struct {
	// Match reports whether the command line is this helper's.
	Match func(args []string) bool
	// Main runs the helper on the main thread, and returns its exit code.
	Main func(args []string) int
}

// Named returns a helper that is started under a name, without arguments.
func Named(name string, main func() int) Process {
	return Process{
		Match: func(args []string) bool { return len(args) == 1 && args[0] == name },
		Main:  func([]string) int { return main() },
	}
}

// Only an init function can keep main on the main thread. Helpers need that thread, because the parent death signal
// belongs to it, and is lost if another thread executes a task.
func init() { runtime.LockOSThread() }

// Dispatch runs the helper that this process was started as, and exits. It returns if there is none.
// Call it once, first in main.
func Dispatch(table ...Process) {
	for _, p := range table {
		if len(os.Args) > 0 && p.Match(os.Args) {
			os.Exit(p.Main(os.Args))
		}
	}
	runtime.UnlockOSThread()
}
