package drivers

import (
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/problem"
)

// ParseSignal parses a signal name such as "SIGTERM" or "term". An empty name means SIGTERM. An
// unknown name is an Invalid error.
func ParseSignal(name string) (syscall.Signal, error) {
	if name == "" {
		return syscall.SIGTERM, nil
	}
	full := strings.ToUpper(name)
	if !strings.HasPrefix(full, "SIG") {
		full = "SIG" + full
	}
	if s := unix.SignalNum(full); s != 0 {
		return s, nil
	}
	return 0, problem.New(problem.Invalid, "signal", "%q is not a signal", name).
		WithRemedy("use a name such as SIGTERM, SIGHUP or SIGUSR1")
}
