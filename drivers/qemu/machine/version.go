package machine

import (
	"fmt"
	"strings"
)

// AdaptTo rewrites the options whose spelling depends on the version of the host's QEMU. Build
// calls it. Call it again for a stored Machine, because QEMU may have been upgraded in the
// meantime.
func (m *Machine) AdaptTo(host *Host) {
	var major, minor int
	for _, g := range host.Guests {
		if g.Binary == m.Binary {
			_, _ = fmt.Sscanf(g.Version, "%d.%d", &major, &minor)
		}
	}
	if major == 0 {
		return // unknown version
	}
	// QEMU 9.1 added -run-with user=, and 10.0 removed -runas.
	runWith := major > 9 || major == 9 && minor >= 1
	for _, o := range options(m.Args) {
		switch {
		case o[0] == "-runas" && runWith:
			o[0], o[1] = "-run-with", "user="+o[1]
		case o[0] == "-run-with" && !runWith:
			o[0], o[1] = "-runas", strings.TrimPrefix(o[1], "user=")
		}
	}
}
