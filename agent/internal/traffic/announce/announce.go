// Package announce holds the addresses of load balancers on the node that the leader has chosen, and
// announces them by ARP or NDP.
//
// An address is recorded on disk before it is added, is restored if another program removes it, and
// outlives the agent. One that cannot be recorded expires unless the agent renews it. Without a
// server, the stored choice may be outdated, so the node keeps an address only while no other host
// answers for it.
//
// The agent runs Controller.
package announce

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/berthd/berth/agent/internal/core/resources"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// checkInterval is how often a held address is checked, and a standby node's interface.
	checkInterval, idleInterval = time.Second, 10 * time.Second
	// An address is announced at every check during the burst that follows a change, and then at
	// refreshInterval for neighbours that missed it.
	burst, refreshInterval = 4 * time.Second, 10 * time.Second
	// settleTime is how long a new session takes to deliver the current resources.
	settleTime = 2 * time.Second
	workers    = 16 // probes mostly wait
)

// Config holds an Announcer's dependencies.
type Config struct {
	// Dir stores the records of the host's changes. It is created on demand.
	Dir    string
	NodeID string
	Log    *slog.Logger
	// OnChange is called when the result of Report has changed.
	OnChange func()
}

// Announcer holds the node's addresses. It is safe for concurrent use.
type Announcer struct {
	cfg Config
	// hostMu serializes changes to the host, and guards stopped, exempted and unsaved.
	hostMu  sync.Mutex
	stopped bool
	// exempted is when each address's exemption from port mappings was last checked.
	exempted map[controller.Key]time.Time
	// unsaved holds the records that could not be written to disk.
	unsaved map[controller.Key]bool

	mu        sync.Mutex
	records   map[controller.Key]record
	states    map[controller.Key]state
	connected time.Time // zero without a session
}

// state is what the agent knows about a load balancer's address.
type state struct {
	address netip.Addr
	// held is set while this node is the announced holder. failure is why it cannot be.
	held    bool
	failure string
	// changed is when the address was last added or handed over, and announced when it was last announced.
	changed, announced time.Time
}

// New loads the records of an earlier agent, and changes nothing.
func New(cfg Config) *Announcer {
	return &Announcer{
		cfg: cfg, records: loadRecords(cfg.Dir, cfg.Log), states: map[controller.Key]state{},
		exempted: map[controller.Key]time.Time{}, unsaved: map[controller.Key]bool{},
	}
}

// Controller returns the controller of the node's load balancers.
func (a *Announcer) Controller(cache *resources.Cache) *controller.Controller[controller.Key] {
	c := resources.ForKind[*berthv1.LoadBalancer]{
		Kind: traffickind.LoadBalancer, Name: "announce", Apply: a.apply,
		Remove: func(_ context.Context, key controller.Key) error {
			return errors.Join(a.remove(key), a.remove(secondKey(key)))
		},
		Existing: func(_ context.Context, add func(controller.Key)) {
			for _, key := range a.recorded() {
				key.Name = strings.TrimSuffix(key.Name, secondSuffix)
				add(key)
			}
		},
	}.Controller(cache, a.cfg.Log)
	c.Workers, c.MaxBackoff = workers, idleInterval
	return c
}

// SetConnected records whether the agent has a session with a server.
func (a *Announcer) SetConnected(connected bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.connected = (time.Time{}); connected {
		a.connected = time.Now()
	}
}

// Report returns the value of Node.announcements.
func (a *Announcer) Report() (report map[string]string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	add := func(address netip.Addr, failure string) {
		if report == nil {
			report = map[string]string{}
		}
		report[address.String()] = failure
	}
	for key, r := range a.records {
		if _, checked := a.states[key]; !checked { // an agent restart is not a failover
			add(r.Address, "")
		}
	}
	for _, s := range a.states {
		if s.held || s.failure != "" {
			add(s.address, s.failure)
		}
	}
	return report
}

// Added reports whether an address, with or without a prefix length, is a load balancer's.
func (a *Announcer) Added(text string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for r := range maps.Values(a.records) {
		if text == r.Address.String() || text == r.prefix().String() {
			return true
		}
	}
	return false
}

// Stop removes all addresses, and adds none afterwards.
func (a *Announcer) Stop() (err error) {
	a.hostMu.Lock()
	a.stopped = true
	a.hostMu.Unlock()
	for _, key := range a.recorded() {
		err = errors.Join(err, a.release(key))
	}
	return err
}

func (a *Announcer) remove(key controller.Key) error {
	defer a.setState(key, state{})
	return a.release(key)
}

// secondSuffix, which no name contains, marks the key of a dual-stack load balancer's IPv6 address.
const secondSuffix = "+ipv6"

func secondKey(key controller.Key) controller.Key {
	key.Name += secondSuffix
	return key
}

func (a *Announcer) apply(_ context.Context, r *berthv1.Resource, _ *berthv1.LoadBalancer) (time.Duration, error) {
	key, want := controller.Key{Namespace: r.GetNamespace(), Name: r.GetName()}, traffickind.LoadBalancerStatus(r).GetAnnounced()
	// In both cases, an address that changes its key is recorded under the new one first, and so stays on the host.
	if want.GetIpv6Address() == "" {
		again, err := a.applyAddress(key, want.GetAddress(), want)
		return again, errors.Join(err, a.remove(secondKey(key)))
	}
	again6, err6 := a.applyAddress(secondKey(key), want.GetIpv6Address(), want)
	again4, err4 := a.applyAddress(key, want.GetAddress(), want)
	if err4 != nil && err6 != nil {
		return 0, errors.Join(err4, err6)
	}
	// Report has a single failure. Backing off would delay the checks of the other address.
	return max(min(again4, again6), checkInterval/2), nil
}

// applyAddress holds or releases one address, which may be empty.
func (a *Announcer) applyAddress(key controller.Key, text string, want *berthv1.AnnouncedAddress) (time.Duration, error) {
	address, err := netip.ParseAddr(text)
	if err != nil {
		return 0, a.remove(key)
	}
	a.mu.Lock()
	s, current := a.states[key], !a.connected.IsZero() && time.Since(a.connected) > settleTime
	had := a.records[key].Address == address
	a.mu.Unlock()
	wasHolder := s.held && s.address == address
	s.address, s.held, s.failure = address, false, ""
	again := checkInterval
	link, err := findLink(address, want.GetInterface())
	switch {
	case err != nil: // an address that exists is kept while it is this node's
		if want.GetNodeId() != a.cfg.NodeID {
			err = errors.Join(err, a.release(key))
		}
	case want.GetNodeId() != a.cfg.NodeID && want.GetPreviousNodeId() == a.cfg.NodeID && had && current:
		// The address stays, unannounced, for the connections that the new holder forwards.
	case want.GetNodeId() != a.cfg.NodeID:
		again, err = idleInterval, a.release(key)
	case !current && answeredElsewhere(link, address):
		if had {
			a.cfg.Log.Warn("another host has taken over a load balancer's address; releasing it", "address", address)
		}
		err = a.release(key)
	default:
		err = a.hold(key, &s, wasHolder, link, want)
	}
	if err != nil {
		s.failure = err.Error()
	}
	a.setState(key, s)
	if !current && again == checkInterval { // two partitioned holders must not yield at the same time
		again = checkInterval/2 + rand.N(checkInterval)
	}
	return again, err
}

// hold adds an address and announces it if that is due.
func (a *Announcer) hold(key controller.Key, s *state, wasHolder bool, link *net.Interface, want *berthv1.AnnouncedAddress) error {
	r := record{Address: s.address, Interface: link.Name, Previous: neighbour(link, s.address, want.GetPreviousAddresses())}
	added, err := a.ensure(key, r)
	if err != nil {
		return err
	}
	now := time.Now()
	if s.held = true; added || !wasHolder || r.Previous.IsValid() { // the previous holder still answers ARP requests
		s.changed = now
	}
	if now.Sub(s.changed) < burst || now.Sub(s.announced) > refreshInterval {
		s.announced = now
		if err := broadcast(link, s.address); err != nil {
			a.cfg.Log.Debug("cannot announce a load balancer's address; neighbours find it when their caches expire", "address", s.address, "error", err)
		}
	}
	return nil
}

func (a *Announcer) setState(key controller.Key, s state) {
	a.mu.Lock()
	old := a.states[key]
	if a.states[key] = s; !s.address.IsValid() {
		delete(a.states, key)
	}
	a.mu.Unlock()
	if old.address != s.address || old.held != s.held || old.failure != s.failure {
		a.cfg.OnChange()
	}
}
