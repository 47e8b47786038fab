// Package netboot boots machines over the network with DHCP, TFTP, HTTP and iPXE or GRUB.
//
// The Gate is closed by default: a MAC address gets a boot file only while it is armed, so a
// machine that netboots unexpectedly falls through to its disk, regardless of its boot device.
// Only the configured interfaces are served. Any host on those networks can fetch the files of an
// armed machine, so a Payload must not contain secrets. The conductor is the only caller.
package netboot

import (
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// Stage is how far a netboot has progressed.
type Stage int

// The stages, in order.
const (
	// Offered means that the firmware asked for a boot file and was offered one.
	Offered Stage = iota + 1
	// Scripted means that the boot loader fetched its script.
	Scripted
	// Loaded means that the kernel and the initrd, if there is one, were sent completely.
	Loaded
)

// Event reports the progress or failure of a netboot.
type Event struct {
	Stage  Stage
	Detail string
	// Err is set instead of Stage if the machine cannot be booted, as with a wrong architecture.
	Err error
}

// Payload is what a machine boots.
type Payload struct {
	// Kernel and Initrd are paths of files. Initrd may be empty.
	Kernel, Initrd string
	Cmdline        string
}

// Target describes the netboot of an armed machine. Its functions must not block.
type Target struct {
	// Arch is the architecture that the machine must have, or "" for any.
	Arch string
	// Payload returns the payload for an architecture. server is this host's address on the machine's network.
	Payload func(arch string, server netip.Addr) Payload
	Observe func(Event)
}

// Config configures a Gate.
type Config struct {
	// Dir has the boot loaders, in one subdirectory per architecture.
	Dir string
	// LeaseFile stores the assigned addresses. If it is empty, they are kept in memory.
	LeaseFile string
	// HTTPPort is the port on which Gate.Handler is served.
	HTTPPort uint16
	Log      *slog.Logger
}

const maxUnknown = 64

// Gate decides which machines get an address and a boot file. It opens no sockets.
type Gate struct {
	cfg    Config
	leases *leases

	mu      sync.Mutex
	armed   map[string]*Target
	known   map[string]bool
	unknown []unknownRequest // oldest first
}

// unknownRequest is a netboot request from a MAC address that is not enrolled.
type unknownRequest struct {
	mac string
	at  time.Time
}

// NewGate returns a closed gate. Until SetKnown is called, the machines in the lease file are
// known, so that they keep their addresses if the conductor restarts while the servers are
// unreachable.
func NewGate(cfg Config) (*Gate, error) {
	leases, err := loadLeases(cfg.LeaseFile)
	if err != nil {
		return nil, err
	}
	g := &Gate{cfg: cfg, leases: leases, armed: map[string]*Target{}, known: map[string]bool{}}
	for _, l := range leases.all {
		g.known[l.MAC] = true
	}
	return g, nil
}

// SetKnown sets the MAC addresses that get an IP address on networks with full DHCP. Like all MAC
// addresses in this package, they are lowercase with colons.
func (g *Gate) SetKnown(macs []string) {
	known := make(map[string]bool, len(macs))
	for _, mac := range macs {
		known[mac] = true
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.known = known
}

// Arm opens the gate for one MAC address until disarm is called or the address is armed again.
func (g *Gate) Arm(mac string, target Target) (disarm func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.armed[mac] = &target
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.armed[mac] == &target {
			delete(g.armed, mac)
		}
	}
}

// Strangers returns the unenrolled MAC addresses that have tried to netboot since a time. One of
// them may be a machine that was enrolled with the wrong address.
func (g *Gate) Strangers(since time.Time) (macs []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, s := range g.unknown {
		if !s.at.Before(since) && !g.known[s.mac] {
			macs = append(macs, s.mac)
		}
	}
	return macs
}

func (g *Gate) recordUnknown(mac string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	others := slices.DeleteFunc(g.unknown, func(s unknownRequest) bool { return s.mac == mac })
	g.unknown = append(others[max(0, len(others)+1-maxUnknown):], unknownRequest{mac, time.Now()})
}

// target returns the Target of an armed MAC address, or nil if the gate is closed for it.
func (g *Gate) target(mac string) *Target {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.armed[mac]
}

func (g *Gate) isKnown(mac string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.known[mac] || g.armed[mac] != nil
}
