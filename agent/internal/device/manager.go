package device

import (
	"context"
	"slices"
	"sync"

	"github.com/berthd/berth/agent/internal/device/pcibus"
	"github.com/berthd/berth/internal/lib/wake"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Config configures a Manager.
type Config struct {
	// Providers are in order of precedence: if several report the same hardware, the first one
	// wins.
	Providers []Provider
	Selection Selection
	Bus       pcibus.Bus
	// Dir stores the claims. It is empty for a Manager that only discovers.
	Dir string
}

// Manager owns the devices of a node.
type Manager struct {
	cfg     Config
	bootID  string
	changed chan struct{}
	// loadWarnings describe unreadable claim files.
	loadWarnings []string

	mu       sync.Mutex
	hardware *berthv1.Hardware
	devices  map[string]*Device // immutable values
	claims   []*claim
	locked   map[string]bool // PCI functions that are being reconfigured
}

// NewManager returns a Manager with the claims that the previous agent process stored.
func NewManager(cfg Config) *Manager {
	m := &Manager{cfg: cfg, changed: make(chan struct{}, 1), locked: map[string]bool{}}
	m.loadClaims()
	return m
}

// Run runs the providers' background work until ctx is cancelled.
func (m *Manager) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for _, p := range m.cfg.Providers {
		if r, ok := p.(Runner); ok {
			wg.Go(func() { r.Run(ctx, m) })
		}
	}
	wg.Wait()
}

// Changes signals that Discover should be called again.
func (m *Manager) Changes() <-chan struct{} { return m.changed }

// Changed implements Host.
func (m *Manager) Changed() {
	wake.Signal(m.changed)
}

// Lock implements Host.
func (m *Manager) Lock(functions ...string) (unlock func(), err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.claims {
		if slices.Contains(functions, c.Device.Function) {
			return nil, problem.New(problem.Conflict, "", "device %s is in use by allocation %s", c.Device.GetId(), c.Alloc)
		}
	}
	if i := slices.IndexFunc(functions, func(f string) bool { return m.locked[f] }); i >= 0 {
		return nil, problem.New(problem.Conflict, "", "device %s is already being reconfigured", functions[i])
	}
	for _, f := range functions {
		m.locked[f] = true
	}
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		for _, f := range functions {
			delete(m.locked, f)
		}
		m.Changed()
	}, nil
}

// Stats returns the latest samples of all providers.
func (m *Manager) Stats() (stats []*berthv1.DeviceStats) {
	for _, p := range m.cfg.Providers {
		if r, ok := p.(StatsReader); ok {
			stats = append(stats, r.Stats()...)
		}
	}
	return stats
}

// Partition replaces the MIG instances of an idle GPU and returns the resulting devices.
func (m *Manager) Partition(ctx context.Context, id string, profiles []string) ([]*berthv1.Device, error) {
	for _, p := range m.cfg.Providers {
		partitioner, ok := p.(Partitioner)
		if !ok {
			continue
		}
		function, err := partitioner.Partition(ctx, m, id, profiles)
		if err != nil {
			return nil, err
		}
		var result []*berthv1.Device
		found, _ := p.Discover(m.currentHardware())
		for _, d := range found {
			if d.Function == function {
				result = append(result, d.Device)
			}
		}
		return result, nil
	}
	return nil, problem.New(problem.Unsupported, "device_id", "the node has no devices that can be partitioned")
}

func (m *Manager) currentHardware() *berthv1.Hardware {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.hardware
}
