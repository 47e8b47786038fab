package qemu_test

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/berthd/berth/agent"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cgroup"
	"github.com/berthd/berth/drivers/drivertest"
	"github.com/berthd/berth/drivers/lease"
	"github.com/berthd/berth/drivers/qemu"
	"github.com/berthd/berth/drivers/qemu/accel"
	"github.com/berthd/berth/drivers/qemu/qemutest"
	"github.com/berthd/berth/internal/lib/reexec"
	"github.com/berthd/berth/internal/testkit/suite"
)

// parent is the tests' parent cgroup, distinct from that of an agent or of a concurrent test run.
var parent = fmt.Sprintf("berth-test-%d.slice", os.Getpid())

// TestMain also runs the agents that these tests kill, by re-executing the test binary.
func TestMain(m *testing.M) {
	reexec.Dispatch(append(agent.Helpers, lease.Helper, accel.Helper)...)
	if text := os.Getenv(agentRunEnv); text != "" {
		if err := runAgent(text); err != nil {
			fmt.Fprintln(os.Stderr, "the agent:", err)
		}
		return
	}
	code := m.Run()
	if host, err := cgroup.Probe(parent); err == nil {
		if err := host.Destroy(); err != nil {
			fmt.Fprintln(os.Stderr, "clearing up:", err)
			code = 1
		}
	}
	os.Exit(code)
}

// driverSequence creates the successive drivers of a test. It closes the previous one, as the
// kernel closes a dead agent's connections.
type driverSequence struct {
	make func(testing.TB) *qemu.Driver

	mu   sync.Mutex
	last map[string]*qemu.Driver // by the test
}

func (l *driverSequence) next(t *testing.T) drivers.Driver {
	l.mu.Lock()
	before := l.last[t.Name()]
	now := l.make(t)
	l.last[t.Name()] = now
	l.mu.Unlock()
	if before != nil {
		before.Close()
		return now
	}
	t.Cleanup(func() {
		l.mu.Lock()
		last := l.last[t.Name()]
		l.mu.Unlock()
		last.Close()
	})
	return now
}

// quickCases are the conformance cases that also run in make test.
var quickCases = regexp.MustCompile(`/(info_and_probe|invalid_config|failed_start|start_again_after_remove|task_exits_while|after_every_step)`)

func TestConformance(t *testing.T) {
	g := qemutest.Need(t)
	if testing.Short() {
		t.Skip("boots dozens of guests")
	}
	images := t.TempDir()
	l := &driverSequence{last: map[string]*qemu.Driver{}, make: func(t testing.TB) *qemu.Driver {
		// An image store has a single owner.
		cfg := qemutest.Config(g, parent, filepath.Join(images, strings.ReplaceAll(t.Name(), "/", "-")))
		cfg.Log = slog.New(slog.NewTextHandler(t.Output(), nil))
		return qemu.New(cfg)
	}}
	f := qemutest.Factory(g, parent)
	f.New = func(t *testing.T) drivers.Driver {
		if !quickCases.MatchString(t.Name()) {
			suite.Full(t)
		}
		return l.next(t)
	}
	drivertest.Run(t, f)
}
