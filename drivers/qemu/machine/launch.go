package machine

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// denyUserChange is the setting of QEMU's seccomp filter that would also keep QEMU from leaving root.
const denyUserChange = "elevateprivileges=deny"

// Launch is what differs between the QEMU processes of one Machine. The guest sees none of it.
type Launch struct {
	// UID and GID are the IDs that QEMU switches to after opening its files. With UID 0, it stays root.
	UID, GID uint32
	// TapFDs has QEMU's descriptors for the queues of taps that the caller has opened, by the tap's name.
	TapFDs map[string][]int
}

// LineFor returns the arguments of Line for one launch on a host, whose QEMU may be newer than the one
// that m was built for.
func (m *Machine) LineFor(l Launch, host *Host) (line []string) {
	for _, o := range options(m.Line()) {
		switch {
		case o[0] == "-runas" || o[0] == "-run-with": // earlier releases stored the user
			continue
		case o[0] == "-sandbox" && l.UID != 0:
			o[1] = strings.Replace(o[1], denyUserChange, "elevateprivileges=allow", 1)
		case o[0] == "-machine": // by default, KSM may merge the guest's pages with those of any other project
			o = []string{o[0], o[1] + ",mem-merge=off"}
		case o[0] == "-netdev":
			o[1] = withOpenTap(o[1], l.TapFDs)
		case o[0] == "-device":
			o[1] = WithSafeIOThread(o[1], host.hasQEMU(m.Binary, IOThreadVersion, 0))
		}
		line = append(line, o...)
	}
	user := fmt.Sprintf("%d:%d", l.UID, l.GID)
	switch {
	case l.UID == 0:
		return line
	case host.hasQEMU(m.Binary, 9, 1): // QEMU 10.0 removed -runas
		return append(line, "-run-with", "user="+user)
	}
	return append(line, "-runas", user)
}

// withOpenTap makes the options of a netdev use the descriptors of its tap, if there are any.
func withOpenTap(netdev string, open map[string][]int) string {
	var v struct {
		ID, Ifname string
		Vhost      bool
	}
	if json.Unmarshal([]byte(netdev), &v) != nil || open[v.Ifname] == nil {
		return netdev
	}
	text, _ := props{{"type", "tap"}, {"id", v.ID}, {"fds", joinNumbers(open[v.Ifname])}, {"vhost", v.Vhost}}.MarshalJSON() // the values are encodable
	return string(text)
}

// IOThreadVersion is the first major version of QEMU whose disks may use I/O threads. Earlier ones lock a thread's
// whole context, and can deadlock when they move a volume or save a snapshot with memory. They can also abort when an
// NBD client disconnects, as at the end of a backup or a migration.
const IOThreadVersion = 9

// HasUnsafeIOThreads reports whether a VM has I/O threads, which the host's QEMU must not use.
func (m *Machine) HasUnsafeIOThreads(host *Host) bool {
	return len(m.IOThreads) > 0 && !host.hasQEMU(m.Binary, IOThreadVersion, 0)
}

// WithSafeIOThread removes the I/O thread from the options of a device, unless the QEMU is recent and the device is a
// virtio disk. With QEMU 10.0, a busy SCSI disk in an I/O thread has stalled permanently between backups and snapshots.
// The guest notices no difference.
func WithSafeIOThread(device string, recent bool) string {
	var v struct{ Driver, IOThread string }
	if json.Unmarshal([]byte(device), &v) != nil || recent && !strings.HasPrefix(v.Driver, "virtio-scsi") {
		return device
	}
	return strings.Replace(device, fmt.Sprintf(`,"iothread":%q`, v.IOThread), "", 1)
}

// hasQEMU reports whether a program of the host has at least a version.
func (h *Host) hasQEMU(binary string, major, minor int) bool {
	version := make([]int, 2)
	for _, g := range h.Guests {
		if g.Binary == binary {
			_, _ = fmt.Sscanf(g.Version, "%d.%d", &version[0], &version[1]) // the probe has checked the format
		}
	}
	return slices.Compare(version, []int{major, minor}) >= 0
}
