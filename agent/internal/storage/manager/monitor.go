package manager

import (
	"context"
	"errors"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/lib/wake"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// monitorInterval is the interval between checks of an attachment's layers on the host.
	monitorInterval = time.Second
	// sharedInterval is the interval between checks of a shared volume's mount, which are requests to the file server.
	sharedInterval = 5 * time.Second
	// fenceInterval is the interval between checks that start a program to ask the pool.
	fenceInterval = 30 * time.Second
)

// watch is what the monitor remembers about an attachment; guarded by Manager.mu.
type watch struct {
	checked         time.Time // when the pool was last asked
	monitored       time.Time // when the last periodic check ran
	namespace, name string
	usage           storage.Usage
	failed          map[string]bool // allocations that were stopped
}

func (m *Manager) wakeMonitor() {
	wake.Signal(m.wake)
}

// Run watches the attachments until ctx is cancelled. It stops the allocations of a lost volume,
// reports the clients of VMs, and undoes the attachments of interrupted orders.
func (m *Manager) Run(ctx context.Context) {
	for {
		all, _ := m.attachments("") // the operations on an unreadable attachment report it
		present := map[string]bool{}
		for _, a := range all {
			if present[a.name()] = true; !m.isDue(a) {
				continue
			}
			if unlock, _ := m.locks.TryLock("monitor/" + a.name()); unlock != nil {
				go func() { // may hang with the pool, so Run does not wait for it
					defer unlock()
					m.monitor(ctx, a)
				}()
			}
		}
		m.mu.Lock()
		maps.DeleteFunc(m.watches, func(name string, _ *watch) bool { return !present[name] })
		m.mu.Unlock()
		var next <-chan time.Time
		if len(all) > 0 {
			next = time.After(monitorInterval)
		}
		select {
		case <-next:
		case <-m.wake:
		case <-ctx.Done():
			return
		}
	}
}

// isDue reports whether an attachment needs a check now.
func (m *Manager) isDue(a *attachment) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	w := m.watches[a.name()]
	return w == nil || !a.volume.isTree() || len(a.Users) == 0 || a.Lost != "" || time.Since(w.monitored) >= sharedInterval
}

func (m *Manager) monitor(ctx context.Context, seen *attachment) {
	err := m.do(ctx, seen.Lock, func() error {
		a, err := m.load(seen.name())
		switch {
		case a == nil:
			return err
		case len(a.Users) == 0: // its order no longer holds the lock
			return a.detach(ctx)
		case a.Lost != "":
			m.failUsers(a)
		case a.Ready:
			if m.inspect(ctx, a, true); a.Lost == "" && a.Restriction != nil {
				return m.followSize(ctx, a)
			}
		}
		if a.Lost != "" || !a.Ready || !a.Searching && !a.Unreported {
			return nil
		}
		limited, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		return errors.Join(a.search(limited), m.reportClients(limited, a), a.save())
	})
	if err != nil && ctx.Err() == nil {
		m.log.Debug("cannot check an attached volume", "volume", seen.Image.Label, "error", err)
	}
}

// watchOf returns an attachment's watch. m.mu must be held.
func (m *Manager) watchOf(a *attachment) *watch {
	w := m.watches[a.name()]
	if w == nil {
		v := a.volume.access.GetVolume()
		w = &watch{namespace: v.GetNamespace(), name: v.GetName(), failed: map[string]bool{}}
		m.watches[a.name()] = w
	}
	return w
}

// inspect sets a.Lost if a complete attachment no longer works.
func (m *Manager) inspect(ctx context.Context, a *attachment, periodic bool) {
	var usage storage.Usage
	var err error
	a.stack().RotateLog()
	if !a.volume.isDisk() && !a.volume.isDirectory() {
		usage, err = a.stack().Check()
	}
	if errors.Is(err, storage.ErrLost) {
		for _, c := range a.Users {
			m.reportFault(ctx, c, err)
		}
	}
	_, slow := a.volume.backend.(storage.ClientLister)
	m.mu.Lock()
	w := m.watchOf(a)
	// A fence cannot reach a client that the servers do not know, so the node must notice it promptly.
	ask := !slow || err != nil || periodic && (a.Searching || a.Unreported || time.Since(w.checked) >= fenceInterval)
	if w.usage = usage; ask {
		w.checked = time.Now()
	}
	if periodic {
		w.monitored = time.Now()
	}
	m.mu.Unlock()
	if checker, ok := a.volume.backend.(storage.Checker); ok && ask {
		limited, cancel := context.WithTimeout(ctx, callTimeout/3)
		defer cancel()
		if cause := checker.Check(limited, a.volume.image, a.Use, slices.Collect(maps.Keys(a.Users))); errors.Is(cause, storage.ErrLost) {
			err = cause
		}
	}
	if errors.Is(err, storage.ErrLost) {
		m.lose(a, err)
	}
}

// lose marks an attachment as lost and stops its allocations. Their teardown removes it.
func (m *Manager) lose(a *attachment, cause error) {
	if a.Lost == "" {
		a.Lost = "volume " + a.volume.access.GetVolume().GetName() + ": " + cause.Error()
		m.log.Error("lost an attached volume; stopping its allocations", "volume", a.Image.Label, "reason", cause)
	}
	for _, file := range a.Device.Secrets {
		_ = os.Remove(file) // a VM that has yet to start must not become a new client
	}
	if err := a.save(); err != nil {
		m.log.Warn("cannot record a lost volume", "error", err)
	}
	m.failUsers(a)
}

func (m *Manager) failUsers(a *attachment) {
	for alloc := range a.Users {
		m.failOnce(a, alloc, a.Lost)
	}
}

func (m *Manager) failWriters(a *attachment, reason string) {
	for alloc, c := range a.Users {
		if c.Access != berthv1.AccessReadOnly {
			m.failOnce(a, alloc, reason)
		}
	}
}

func (m *Manager) failOnce(a *attachment, alloc, reason string) {
	m.mu.Lock()
	w, fail := m.watchOf(a), m.fail[alloc]
	first := fail != nil && !w.failed[alloc]
	w.failed[alloc] = fail != nil
	m.mu.Unlock()
	if first {
		fail(reason)
	}
}
