//go:build linux

package stepd

import (
	"os"
	"strconv"
	"syscall"

	"github.com/berthd/berth/internal/lib/reexec"
)

// Helper is the program, under the names Program and Chdir.
var Helper = reexec.Process{
	Match: func(args []string) bool { return args[0] == Program || args[0] == Chdir && len(args) > 2 },
	Main: func(args []string) int {
		switch {
		case args[0] == Chdir:
			return chdir(args[1], args[2:])
		case len(args) == 4 && args[1] == Signal:
			number, _ := strconv.Atoi(args[3]) // 0 sends nothing
			send(args[2], syscall.Signal(number))
			return 0
		case len(args) == 3 && args[1] == SaveEnv:
			return saveEnvironment(args[2])
		}
		return launch(len(args) == 2 && args[1] == Attach)
	},
}

func chdir(dir string, command []string) int {
	if err := os.Chdir(dir); err != nil {
		return fail(err.Error())
	}
	err := syscall.Exec(LookPath(command[0], os.Getenv("PATH"), "."), command, os.Environ())
	fail("cannot execute " + command[0] + ": " + err.Error())
	return 127
}

func fail(message string) int {
	_, _ = os.Stderr.WriteString("berth: error: " + message + "\n")
	return 1
}
