package mock

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
)

// copyTime is the duration of each of a migration's two copy phases.
const copyTime = time.Second

// Network connects hosts for migration.
type Network struct {
	mu sync.Mutex
	// destinations holds the pending incoming migrations by offer.
	destinations map[string]*destination
	offers       int
}

// destination is a pending incoming migration.
type destination struct {
	host     *Host
	id       string
	received *task // nil until the task has been sent
}

// NewHost returns an empty host on the network.
func (n *Network) NewHost() *Host {
	return &Host{network: n, pid: 1000, tasks: map[string]*task{}, prepared: map[string]bool{}}
}

// removeDestinations removes a task's destinations.
func (n *Network) removeDestinations(h *Host, id string) {
	if n == nil {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for offer, p := range n.destinations {
		if p.host == h && p.id == id {
			delete(n.destinations, offer)
		}
	}
}

// receivedTask returns the received state of a task, or nil.
func (n *Network) receivedTask(h *Host, id string) *task {
	if n == nil {
		return nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range n.destinations {
		if p.host == h && p.id == id {
			return p.received
		}
	}
	return nil
}

// Describe implements drivers.Migrator.
func (d *Driver) Describe(_ context.Context, id string) ([]byte, error) {
	d.count("Describe")
	_, err := d.runningTask(id)
	return []byte("a task of the mock driver"), err
}

// Receive implements drivers.Migrator.
func (d *Driver) Receive(ctx context.Context, t *drivers.Task, _ *drivers.ReceiveRequest) ([]byte, error) {
	d.count("Receive")
	n := d.host.network
	n.removeDestinations(d.host, t.ID)
	if err := d.Prepare(ctx, t, nil); err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.offers++
	offer := fmt.Sprintf("offer %d", n.offers)
	if n.destinations == nil {
		n.destinations = map[string]*destination{}
	}
	n.destinations[offer] = &destination{host: d.host, id: t.ID}
	return []byte(offer), nil
}

// Send implements drivers.Migrator.
func (d *Driver) Send(ctx context.Context, id string, offer []byte, notify func(drivers.MoveProgress)) error {
	d.count("Send")
	t, err := d.runningTask(id)
	if err != nil {
		return err
	}
	status := drivers.MoveProgress{TotalBytes: 2 << 20}
	for _, phase := range []string{"disks", "memory"} {
		status.Phase = phase
		notify(status)
		if err := delay.Sleep(ctx, copyTime); err != nil {
			return err
		}
		status.SentBytes += 1 << 20
	}
	n := d.host.network
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.destinations[string(offer)]
	if p == nil {
		return problem.New(problem.Unavailable, "offer", "no destination is waiting for the task")
	}
	d.host.mu.Lock()
	defer d.host.mu.Unlock()
	if t.exit != nil {
		return problem.New(problem.NotFound, "task", "task %q has exited", id)
	}
	t.sent, p.received = true, t
	status.Phase, status.StillSince = "switching", time.Now()
	notify(status)
	return nil
}

// resumeMigratedLocked resumes a migrated task.
func (h *Host) resumeMigratedLocked(id string, from *task) {
	t := h.startLocked(id, from.config)
	t.started = from.started
	if t.timer != nil {
		t.timer.Reset(time.Until(from.started.Add(from.config.GetRunFor().AsDuration())))
	}
}
