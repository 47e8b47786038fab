// Package conductor manages the bare-metal machines of a zone. It pulls their operations from the
// servers and executes each as a sequence of steps.
//
// It guarantees that:
//   - It acts on machines only while it holds a lease, so two conductors never act on one machine.
//   - A step is persisted before it acts and can be repeated, so any conductor can continue it.
//   - Every step has a deadline and attempts are bounded, so an operation succeeds or fails with
//     the stage, the evidence and the fix.
//   - Boot files and virtual media are served only until the machine has booted, and an order names
//     only the operation's disks and is valid for one boot of one machine.
//
// Package agent creates and runs the Conductor.
package conductor

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/berthd/berth/agent/internal/metal/bmc"
	"github.com/berthd/berth/agent/internal/metal/netboot"
	"github.com/berthd/berth/agent/internal/metal/order"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	rpcTimeout = 10 * time.Second
	retryDelay = 500 * time.Millisecond
	// releaseTimeout limits the call that releases the machines at shutdown. If the call fails,
	// the lease expires instead.
	releaseTimeout = 2 * time.Second
)

// BMC is the part of bmc.Client that the conductor uses.
type BMC interface {
	Info(ctx context.Context) (bmc.Info, error)
	Power(ctx context.Context) (bmc.Power, error)
	SetPower(ctx context.Context, action bmc.Action) error
	SetBoot(ctx context.Context, boot bmc.Boot) (readBack bmc.Device, err error)
	Sensors(ctx context.Context) ([]bmc.Sensor, error)
	Watts(ctx context.Context) (*float64, error)
	Events(ctx context.Context) ([]bmc.Event, error)
	InsertMedia(ctx context.Context, urls ...string) (drive string, err error)
	EjectMedia(ctx context.Context, name string) error
	Check(ctx context.Context, needsMedia bool) (*berthv1.BmcReport, error)
	Fingerprint() string
	Console(ctx context.Context, in io.Reader, out io.Writer) error
	Close()
}

// Config configures a Conductor. Zero values select the defaults.
type Config struct {
	NodeID, Zone string
	// Version is the version of the agent.
	Version string
	// Dir stores the endpoint's key and the DHCP leases.
	Dir string
	// BootDir is the output of `berth machine ramdisk build`.
	BootDir string
	// Networks may be empty; the conductor then cannot netboot machines.
	Networks            []netboot.Network
	HTTPPort, HTTPSPort uint16
	// Console is the ramdisk's serial console, such as "ttyS1,115200".
	Console string
	// BMCCA holds PEM certificates that Redfish BMCs are verified against instead of the system's roots.
	BMCCA    string
	Attempts int
	// BootTimeout bounds each stage of a netboot. StallTimeout is how long a disk write may make no progress.
	BootTimeout, StallTimeout time.Duration
	// LLDPWait is how long inspection listens for switches, counted from when the links come up.
	LLDPWait time.Duration
	// MovePort moves a machine's switch port to a VLAN, within SwitchTimeout. It may be nil.
	MovePort      func(ctx context.Context, m *berthv1.Machine, vlan uint32) error
	SwitchTimeout time.Duration
	// Alarms enables the condition bmc-alarm, and AlarmsStopPlacement its taint.
	Alarms, AlarmsStopPlacement bool

	// Servers returns a client on the agent's current server connection.
	Servers func() (berthv1.ConductorServiceClient, error)
	// Fetch returns the path of a local copy of an image. The copy is kept until release is
	// called. If disk is false, the image is copied verbatim.
	Fetch func(ctx context.Context, image *berthv1.Image, disk bool) (path string, release func(), err error)
	Log   *slog.Logger
}

func (c Config) withDefaults() Config {
	c.BootDir = cmp.Or(c.BootDir, "/var/lib/berth-boot")
	c.HTTPPort, c.HTTPSPort = cmp.Or(c.HTTPPort, 7465), cmp.Or(c.HTTPSPort, 7466)
	c.Networks = slices.Clone(c.Networks) // Run sets their addresses
	c.Attempts = cmp.Or(c.Attempts, 3)
	c.BootTimeout, c.StallTimeout = cmp.Or(c.BootTimeout, 10*time.Minute), cmp.Or(c.StallTimeout, 2*time.Minute)
	c.LLDPWait, c.SwitchTimeout = cmp.Or(c.LLDPWait, 35*time.Second), cmp.Or(c.SwitchTimeout, time.Minute)
	return c
}

// Conductor manages the machines that the servers assign to it.
type Conductor struct {
	cfg         Config
	instanceID  string
	certificate tls.Certificate
	pin         string
	gate        *netboot.Gate
	lease       *lease
	endpoint    *endpoint
	images      *images
	newBMC      func(bmc.Endpoint) (BMC, error)
	media       mediaServer
	// mediaHost returns the address from which a BMC downloads virtual media. Run sets it.
	mediaHost func(ctx context.Context, bmcAddress string) (netip.Addr, error)

	mu       sync.Mutex
	machines map[string]*machine
}

// New loads or creates the conductor's state in cfg.Dir.
func New(cfg Config) (*Conductor, error) {
	cfg = cfg.withDefaults()
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, err
	}
	certificate, err := loadCertificate(filepath.Join(cfg.Dir, "endpoint.pem"))
	if err != nil {
		return nil, err
	}
	gate, err := netboot.NewGate(netboot.Config{
		Dir: cfg.BootDir, LeaseFile: filepath.Join(cfg.Dir, "leases.json"), HTTPPort: cfg.HTTPPort, Log: cfg.Log,
	})
	if err != nil {
		return nil, err
	}
	c := &Conductor{
		cfg: cfg, instanceID: rand.Text(), certificate: certificate, pin: order.Pin(certificate.Leaf), gate: gate,
		lease: newLease(), images: newImages(cfg.Fetch), machines: map[string]*machine{},
		newBMC: func(e bmc.Endpoint) (BMC, error) { return bmc.New(e) },
	}
	c.endpoint = newEndpoint(c.lease)
	return c, nil
}

// Run serves the provisioning networks and manages machines until ctx is cancelled. It takes no
// machines until all its ports are open. Stopping changes nothing on any machine.
func (c *Conductor) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for i := range c.cfg.Networks {
		for logged := ""; ; {
			err := c.serve(ctx, &wg, &c.cfg.Networks[i])
			if err == nil {
				break
			}
			if err.Error() != logged {
				logged = err.Error()
				c.cfg.Log.Error("cannot serve a provisioning network; no machines are managed until this is fixed",
					"error", err, "fix", problem.From(err).Remedy)
			}
			if delay.Sleep(ctx, 2*time.Second) != nil {
				return
			}
		}
	}
	c.mediaHost = c.mediaHosts(ctx, &wg)
	c.manage(ctx)
}

// manage pulls machines and renews the lease until ctx is cancelled.
func (c *Conductor) manage(ctx context.Context) {
	var wg sync.WaitGroup
	var lastError string
	for ctx.Err() == nil {
		sent := time.Now()
		response, err := c.sync(ctx, rpcTimeout, false)
		if err != nil {
			if ctx.Err() == nil && err.Error() != lastError && !problem.Is(err, problem.Unavailable) {
				c.cfg.Log.Warn("cannot pull machines from the servers", "error", err)
			}
			lastError = err.Error()
			_ = delay.Sleep(ctx, retryDelay)
			continue
		}
		lastError = ""
		// Apply the changes first, so that the renewed lease does not cover a reassigned machine.
		c.apply(ctx, &wg, response)
		c.lease.extend(ctx, sent.Add(response.GetLease().AsDuration()))
	}
	c.lease.end()
	wg.Wait()
	c.images.wait()
	if _, err := c.sync(context.WithoutCancel(ctx), releaseTimeout, true); err != nil {
		c.cfg.Log.Debug("cannot release the machines; their lease will expire", "error", err)
	}
}

func (c *Conductor) sync(ctx context.Context, timeout time.Duration, release bool) (*berthv1.SyncMachinesResponse, error) {
	request := &berthv1.SyncMachinesRequest{
		NodeId: c.cfg.NodeID, InstanceId: c.instanceID, Zone: c.cfg.Zone, Known: map[string]uint64{}, Release: release,
	}
	c.mu.Lock()
	for id, m := range c.machines {
		request.Known[id] = m.revision.Load()
	}
	c.mu.Unlock()
	return call(ctx, c, timeout, berthv1.ConductorServiceClient.SyncMachines, request)
}

func (c *Conductor) apply(ctx context.Context, wg *sync.WaitGroup, response *berthv1.SyncMachinesResponse) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, id := range response.GetRemoved() {
		if m := c.machines[id]; m != nil {
			m.remove()
			delete(c.machines, id)
		}
	}
	for _, o := range response.GetOrders() {
		id := o.GetMachine().GetId()
		if m := c.machines[id]; m != nil {
			m.update(o)
			continue
		}
		machineCtx, remove := context.WithCancel(ctx)
		m := &machine{c: c, ctx: machineCtx, remove: remove, interrupt: func() {}}
		m.update(o)
		c.machines[id] = m
		wg.Go(m.run)
	}
	var macs []string
	for _, m := range c.machines {
		o, _ := m.current()
		macs = append(macs, o.GetMachine().GetSpec().GetBootMac())
	}
	c.gate.SetKnown(macs)
}
