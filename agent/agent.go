// Package agent is the daemon on each host. It registers the node, pulls its assignments, runs
// them through drivers and reports their status.
//
// Workloads keep running when the agent exits for any reason, and the next agent recovers them.
// The agent dials the servers; servers never dial it. Its parts are separate packages: session
// (the server connection), runner (allocations and tasks), store (persistent state), inventory
// (hardware) and access (logs, exec and files). Package command configures and runs it.
package agent

import (
	"context"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/berthd/berth/agent/internal/core/discovery"
	"github.com/berthd/berth/agent/internal/core/inventory"
	"github.com/berthd/berth/agent/internal/core/resources"
	"github.com/berthd/berth/agent/internal/core/runner"
	"github.com/berthd/berth/agent/internal/core/session"
	"github.com/berthd/berth/agent/internal/core/store"
	"github.com/berthd/berth/agent/internal/device/fabric"
	"github.com/berthd/berth/agent/internal/fleet/condition"
	"github.com/berthd/berth/agent/internal/fleet/telemetry"
	"github.com/berthd/berth/agent/internal/image/imagepeer"
	"github.com/berthd/berth/agent/internal/metal/conductor"
	"github.com/berthd/berth/agent/internal/network"
	"github.com/berthd/berth/agent/internal/network/chassis"
	"github.com/berthd/berth/agent/internal/network/sites"
	"github.com/berthd/berth/agent/internal/storage/ceph"
	"github.com/berthd/berth/agent/internal/storage/hostdisk"
	"github.com/berthd/berth/agent/internal/storage/manager"
	"github.com/berthd/berth/agent/internal/storage/volume"
	"github.com/berthd/berth/agent/internal/traffic/announce"
	"github.com/berthd/berth/agent/internal/traffic/balancer"
	"github.com/berthd/berth/agent/internal/traffic/udp"
	"github.com/berthd/berth/agent/internal/vm/overcommit"
	"github.com/berthd/berth/agent/internal/workload/besteffort"
	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Agent is one host's agent.
type Agent struct {
	cfg       Config
	log       *slog.Logger
	store     *store.Store
	inventory *inventory.Inventory
	devices   nodeDevices
	drivers   map[string]drivers.Driver
	runner    *runner.Manager
	client    *session.Client
	catalog   *discovery.Catalog
	resources *resources.Cache
	telemetry *telemetry.Reporter
	balancers *balancer.Manager
	relays    *udp.Hook
	governor  *besteffort.Governor
	memory    *overcommit.Governor
	volumes   *volume.Manager
	chassis   *chassis.Chassis
	announcer *announce.Announcer
	sites     *sites.Manager
	fabric    *fabric.Prober // nil unless the node offers the host's own devices
	pools     *manager.Manager
	ceph      *ceph.Host
	network   *network.Hook
	conductor *conductor.Conductor // nil unless Config.Metal is set
	peers     *imagepeer.Node      // nil unless Config.ImagePeers is set
	rebooted  bool
	// isolatesSince is when an agent of feature level 5 or higher first ran on the node.
	isolatesSince time.Time

	node       atomic.Pointer[berthv1.Node]
	reloadable atomic.Pointer[reloadable]
	// nodeMu serializes updates of node.
	nodeMu sync.Mutex
	// hardware is the latest inventory, without reservations; guarded by nodeMu.
	hardware *berthv1.Hardware
	clock    clockMonitor
	// storages are probed whenever the node is fingerprinted.
	storages storageProber
	// dnsAddress is the DNS listener's address; nil or "" if there is none.
	dnsAddress   atomic.Pointer[string]
	diskPressure atomic.Bool
	hostPorts    hostPorts // used only by readNetwork

	conditions *condition.Monitor // nil unless Config.Conditions is set
	// unanswered maps a driver's name to the start of its first probe that has not responded in time.
	unanswered sync.Map

	mu          sync.Mutex
	stopSession context.CancelFunc
	sessionDone chan struct{}
}

// New opens the agent's data directory, and starts nothing. Run closes the directory.
func New(cfg Config) (*Agent, error) {
	cfg, err := cfg.applyDefaults()
	if err != nil {
		return nil, err
	}
	volumes, err := volume.New(cfg.DataDir, cfg.HostVolumes, cfg.Logger)
	if err != nil {
		return nil, err
	}
	st, err := store.Open(filepath.Join(cfg.DataDir, "agent"), cfg.Logger)
	if err != nil {
		return nil, err
	}
	a := &Agent{
		cfg: cfg, log: cfg.Logger, store: st, volumes: volumes, drivers: map[string]drivers.Driver{},
		inventory: inventory.New(cfg.Root, cfg.DataDir), sessionDone: make(chan struct{}),
		telemetry: telemetry.NewReporter(), catalog: discovery.New(), storages: storageProber{dirs: cfg.Storage, inFlight: map[string]chan error{}},
	}
	if a.isolatesSince, err = isolatesSince(filepath.Join(cfg.DataDir, "agent"), time.Now()); err != nil { // a full disk must not stop the agent
		a.log.Warn("cannot record the time of the agent's upgrade", "error", err)
	}
	if a.resources, err = resources.Load(st); err != nil {
		st.Close()
		return nil, err
	}
	if a.devices, err = newDevices(cfg.Devices, cfg.Root, cfg.DataDir); err != nil {
		st.Close()
		return nil, err
	}
	a.chassis, a.memory = a.newChassis(), a.newMemoryGovernor()
	a.announcer = announce.New(announce.Config{Dir: filepath.Join(cfg.DataDir, "announce"), NodeID: st.NodeID(), Log: cfg.Logger, OnChange: a.republish})
	if a.network, err = a.newNetwork(); err != nil {
		st.Close()
		return nil, err
	}
	a.sites, a.fabric = a.newSites(), a.newFabric()
	if a.conductor, err = a.newConductor(); err != nil {
		st.Close()
		return nil, err
	}
	if a.conditions, err = a.newConditions(); err != nil {
		st.Close()
		return nil, err
	}
	a.relays = &udp.Hook{Resources: a.resources, Catalog: a.catalog, Node: a.node.Load, Submit: a.telemetry.Submit}
	a.balancers = balancer.New(balancer.Config{Resources: a.resources, Catalog: a.catalog, Node: a.node.Load, Submit: a.relays.SubmitWithFlows, Log: a.log})
	a.pools, a.ceph = a.newPools(), ceph.New(cfg.DataDir, hostdisk.Finder{Root: cfg.Root, Dir: cfg.DiskDir}, a.log)
	volumes.UsePools(a.pools)
	a.hostPorts.permanent = cfg.ServerPorts
	a.clock.log = cfg.Logger
	a.reloadable.Store(&reloadable{cfg.Meta, cfg.Taints})
	for _, d := range cfg.Drivers {
		a.drivers[d.Info().Name] = d
	}
	return a, nil
}

// NodeID returns the node's ID.
func (a *Agent) NodeID() string { return a.store.NodeID() }

// Node returns the latest node description, or nil before Run has built one. Callers must not
// modify it.
func (a *Agent) Node() *berthv1.Node { return a.node.Load() }

// reloadable holds the node settings that can be reloaded.
type reloadable struct {
	meta   map[string]string
	taints []*berthv1.Taint
}

// Reconfigure replaces the node's metadata and taints, and notifies the servers immediately.
// Callers must not modify the arguments afterwards.
func (a *Agent) Reconfigure(meta map[string]string, taints []*berthv1.Taint) {
	a.reloadable.Store(&reloadable{meta, taints})
	if a.node.Load() != nil {
		a.republish()
	}
}

// Close releases the data directory of an agent that was never run.
func (a *Agent) Close() error { return a.store.Close() }

// Connected returns the address of the server that holds the session, or "".
func (a *Agent) Connected() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.client == nil {
		return ""
	}
	return a.client.Connected()
}
