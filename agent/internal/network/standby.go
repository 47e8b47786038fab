package network

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"sync"
	"syscall"
	"time"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/daemon"
	"github.com/berthd/berth/internal/lib/delay"
)

const (
	// permitPrefix starts the name of an allocation's permit file. The standby process serves an
	// endpoint only while its permit exists, and locks the permit for as long as it listens.
	permitPrefix = "dns-standby-"
	// standbyTimeout limits each wait for the standby process, in case it hangs.
	standbyTimeout = 10 * time.Second
	// handoverTimeout is how long a stopping agent keeps serving until the standby process listens.
	handoverTimeout = 2 * time.Second
	// nodeListener is the allocation ID of the update for the node's DNS address.
	nodeListener = ""
)

// StandbyConfig configures the process that serves DNS while the agent is down.
type StandbyConfig struct {
	// Dir is the directory for the permit of Address.
	Dir string
	// NamesFile is written by discovery.Catalog.SaveNames.
	NamesFile string
	// ZonesDir holds the node's private DNS zones.
	ZonesDir string
	// Address is the node's DNS address, which the process serves while the node has allocations.
	Address string
	TTL     time.Duration
	Region  string
}

// ConfigureStandby must be called before any allocation is set up.
func (h *Hook) ConfigureStandby(cfg StandbyConfig) { h.standby.cfg = cfg }

// TakeOverNodeDNS makes the standby process of an earlier agent release the node's DNS address.
func (h *Hook) TakeOverNodeDNS() {
	h.standby.mu.Lock()
	defer h.standby.mu.Unlock()
	h.standby.revokeNode()
}

// revokeNode revokes the earlier agent's permit for the node's address. The caller holds mu.
func (s *standby) revokeNode() {
	if !s.revokedNode {
		s.revokedNode = true
		revokePermits(s.cfg.Dir)
	}
}

// keepNodeDNS registers an allocation that has no resolver, because its tasks may use the node's.
func (h *Hook) keepNodeDNS(t *hook.Task) {
	if _, ok := h.standby.nodeAddress(); ok && t.Driver.Has(drivers.CapNetwork) && !h.standby.has(t.ID, endpoint{}) {
		revokePermits(t.StateDir)
		h.addStandby(t, endpoint{})
	}
}

// standby manages the process that takes over the allocations' resolvers when the agent exits or
// crashes. The process starts with the first allocation.
type standby struct {
	cfg StandbyConfig

	mu          sync.Mutex
	revokedNode bool
	pipe        *os.File
	endpoints   map[string]standbyUpdate // by allocation ID
}

// standbyUpdate is a message to the standby process. An empty Permit removes the allocation.
type standbyUpdate struct {
	Alloc    string   `json:"alloc"`
	Permit   string   `json:"permit"`
	Endpoint endpoint `json:"endpoint"`
}

func (s *standby) nodeAddress() (netip.AddrPort, bool) {
	address, err := netip.ParseAddrPort(s.cfg.Address)
	return address, err == nil && address.Port() != 0
}

// has reports whether an allocation is registered with the endpoint e.
func (s *standby) has(allocID string, e endpoint) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	u, ok := s.endpoints[allocID]
	return ok && reflect.DeepEqual(u.Endpoint, e)
}

// record creates a permit in dir, and remembers the endpoint. The caller holds mu.
func (s *standby) record(allocID, dir string, e endpoint) (standbyUpdate, error) {
	u := standbyUpdate{Alloc: allocID, Permit: filepath.Join(dir, permitPrefix+rand.Text()), Endpoint: e}
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(u.Permit, nil, 0o600)); err != nil {
		return u, err
	}
	s.endpoints[allocID] = u
	return u, nil
}

// add registers an endpoint, and starts the process if it is not running.
func (s *standby) add(allocID, dir string, e endpoint) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.endpoints == nil {
		s.endpoints = map[string]standbyUpdate{}
		if address, ok := s.nodeAddress(); ok {
			s.revokeNode()
			_, _ = s.record(nodeListener, s.cfg.Dir, endpoint{Address: address}) // the allocation's endpoint matters more
		}
	}
	u, err := s.record(allocID, dir, e)
	if err != nil {
		return err
	}
	if s.send(u) == nil {
		return nil
	}
	return s.start()
}

func (s *standby) remove(allocID string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.endpoints[allocID]; !ok {
		return
	}
	delete(s.endpoints, allocID)
	_ = s.send(standbyUpdate{Alloc: allocID}) // best effort: an endpoint without a permit is not served
}

// activate closes the pipe, which makes the standby process take over as if the agent had exited.
// It waits until the process listens.
func (s *standby) activate() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pipe.Close()
	deadline := time.Now().Add(handoverTimeout)
	for id, u := range s.endpoints {
		if id != nodeListener && u.Endpoint.Address.IsValid() {
			delay.PollEvery(context.Background(), 5*time.Millisecond, time.Until(deadline), func() bool {
				info, err := os.Stat(u.Permit)
				return err != nil || info.Size() > 0
			})
		}
	}
	s.pipe, s.endpoints = nil, nil
}

// send writes its configuration or an update to the standby process. It fails if no process is running.
func (s *standby) send(message any) error {
	if err := s.pipe.SetWriteDeadline(time.Now().Add(standbyTimeout)); err != nil {
		return err
	}
	return json.NewEncoder(s.pipe).Encode(message)
}

func (s *standby) start() error {
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	s.pipe.Close()
	s.pipe = w
	_, err = daemon.Spawn(&exec.Cmd{Path: "/proc/self/exe", Args: []string{standbyName}, Env: []string{"GOMAXPROCS=1"}, Stdin: r})
	if err := errors.Join(err, r.Close()); err != nil {
		return err
	}
	if err := s.send(s.cfg); err != nil {
		return err
	}
	for _, u := range s.endpoints {
		if err := s.send(u); err != nil {
			return err
		}
	}
	return nil
}

// revokePermits deletes the permits in an allocation's state directory, and waits until the standby
// process of any earlier agent has released the resolver's address.
func revokePermits(dir string) {
	entries, _ := os.ReadDir(dir) // a new allocation has no directory
	for _, entry := range entries {
		if ok, _ := filepath.Match(permitPrefix+"*", entry.Name()); !ok {
			continue
		}
		permit, err := os.Open(filepath.Join(dir, entry.Name()))
		if err != nil {
			continue
		}
		_ = os.Remove(permit.Name()) // on failure, the resolver reports that its address is in use
		delay.PollEvery(context.Background(), 5*time.Millisecond, standbyTimeout, func() bool { return tryLock(permit) })
		permit.Close()
	}
}

func tryLock(f *os.File) bool {
	return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == nil
}
