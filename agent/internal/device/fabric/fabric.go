// Package fabric discovers the host's place in the network: its leaf switch and spine from InfiniBand, or its switch from
// LLDP. It runs the programs of infiniband-diags and lldpd, if they are installed.
//
// It remembers what each port was last connected to, also across restarts, so that a failed probe or a link that is down
// does not move the node.
package fabric

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os/exec"
	"strings"
	"sync"
	"time"

	"github.com/berthd/berth/agent/internal/core/inventory"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/jsonfile"
	"github.com/berthd/berth/internal/lib/wake"
)

const (
	// firstDelay separates the first two probes after a start or a change of links. Switches announce themselves every 30 s.
	firstDelay = time.Minute
	// Each further delay is delayFactor times longer, up to maxDelay.
	delayFactor = 8
	maxDelay    = 6 * time.Hour
	// programTimeout bounds one run of a program.
	programTimeout = 10 * time.Second
)

// Config configures a Prober.
type Config struct {
	// File stores the last results.
	File string
	Log  *slog.Logger
	// OnChange is called after a probe has changed the results.
	OnChange func()
}

// Prober discovers the host's place.
type Prober struct {
	cfg          Config
	run          runner
	linksChanged chan struct{}

	mu    sync.Mutex
	nics  map[string]NIC
	known results
}

// results is the content of Config.File.
type results struct {
	InfiniBand links  `json:"infiniband,omitempty"`
	Ethernet   links  `json:"ethernet,omitempty"`
	NVLink     string `json:"nvlink,omitempty"`
}

// NIC is the state of a network interface.
type NIC struct {
	Up        bool
	SpeedMbit uint32
}

// runner runs a program and returns its output. If the program is not installed, the error is exec.ErrNotFound.
type runner func(ctx context.Context, program string, args ...string) (string, error)

// New returns a Prober that starts with the stored results.
func New(cfg Config) *Prober {
	p := &Prober{cfg: cfg, run: runProgram, linksChanged: make(chan struct{}, 1)}
	if err := jsonfile.Read(cfg.File, &p.known); err != nil && !errors.Is(err, fs.ErrNotExist) {
		cfg.Log.Warn("cannot read the node's last place in the network", "error", err)
	}
	return p
}

// SetNICs sets the interfaces whose LLDP neighbours count, by name. A change starts a probe.
func (p *Prober) SetNICs(nics map[string]NIC) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.nics != nil && !maps.Equal(p.nics, nics) {
		wake.Signal(p.linksChanged)
	}
	p.nics = nics
}

// SetNVLink sets the name of the host's NVLink domain. It is empty if the host is in none.
func (p *Prober) SetNVLink(domain string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.known.NVLink != domain {
		p.known.NVLink = domain
		p.store()
	}
}

// SetAttributes replaces the node's attributes that describe its place.
func (p *Prober) SetAttributes(attributes map[string]string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	fabric := p.known.InfiniBand // MPI and NCCL prefer it to Ethernet of any speed
	if len(fabric) == 0 {
		fabric = p.known.Ethernet
	}
	leaf, spine := fabric.place()
	for name, value := range map[string]string{inventory.AttrNVLink: p.known.NVLink, inventory.AttrSwitch: leaf, inventory.AttrSpine: spine} {
		delete(attributes, name)
		if value != "" {
			attributes[name] = value
		}
	}
}

// Run probes until ctx is cancelled. A host without the programs probes again only when its links change. Call SetNICs first.
func (p *Prober) Run(ctx context.Context) {
	for wait := firstDelay; ; {
		var again <-chan time.Time
		if p.probe(ctx) {
			again = time.After(wait)
		}
		select {
		case <-ctx.Done():
			return
		case <-p.linksChanged:
			wait = firstDelay
		case <-again:
			wait = min(delayFactor*wait, maxDelay)
		}
	}
}

// probe updates the results, and reports whether any of the programs is installed.
func (p *Prober) probe(ctx context.Context) (installed bool) {
	run := func(ctx context.Context, program string, args ...string) (string, error) {
		out, err := p.run(ctx, program, args...)
		installed = installed || !errors.Is(err, exec.ErrNotFound)
		return out, err
	}
	p.mu.Lock()
	nics, before := p.nics, p.known
	p.mu.Unlock()
	infiniBand, infiniBandErr := probeInfiniBand(ctx, run, before.InfiniBand)
	ethernet, ethernetErr := probeLLDP(ctx, run, nics, before.Ethernet)
	if ctx.Err() != nil {
		return installed // the results may be incomplete
	}
	if err := errors.Join(infiniBandErr, ethernetErr); err != nil {
		p.cfg.Log.Info("cannot discover a part of the node's place in the network; keeping the last result", "error", err)
	}
	if maps.Equal(infiniBand, before.InfiniBand) && maps.Equal(ethernet, before.Ethernet) {
		return installed
	}
	p.mu.Lock()
	p.known.InfiniBand, p.known.Ethernet = infiniBand, ethernet
	p.store()
	p.mu.Unlock()
	p.cfg.OnChange()
	return installed
}

// store writes the results. The caller holds mu.
func (p *Prober) store() {
	if err := jsonfile.Write(p.cfg.File, p.known, 0o600, atomicfile.SyncFile); err != nil {
		p.cfg.Log.Warn("cannot store the node's place in the network", "error", err)
	}
}

func runProgram(ctx context.Context, program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, programTimeout)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stderr, cmd.WaitDelay = &stderr, time.Second
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %.200s", program, err, strings.TrimSpace(stderr.String()))
	}
	return string(out), nil
}
