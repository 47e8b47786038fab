// Package relief live-migrates overcommitted VMs away from the nodes that are short of memory. The leader runs it.
//
// It works only while a node has the condition memory-shortage. A node sends or receives one VM at a time, and a destination
// must have measured spare memory for all that the VM uses. Moves in flight are read from the allocations, so a new leader
// continues them. Nothing is ever restarted: the node's agent pauses the VMs that cannot move.
package relief

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/berthd/berth/internal/lib/controller"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// interval is the time between two passes over the nodes that are short of memory.
	interval = 2 * time.Second
	// settleTime is how long the measurements of a node may predate its last move.
	settleTime = 15 * time.Second
	// retryAfter is how long a VM is not offered to the same node again.
	retryAfter = time.Minute
	// maxAttempts limits the requests to the plan loop in one pass.
	maxAttempts = 100
)

// Mover is the leader's plan loop.
type Mover interface {
	Migrate(ctx context.Context, a *berthv1.Alloc, nodeID string, restart bool) (*berthv1.CommittedPlacement, error)
}

// Controller relieves nodes.
type Controller struct {
	// Memory returns a node's current measurement, or nil.
	Memory func(nodeID string, now time.Time) *berthv1.NodeMemory

	mu sync.Mutex
	// obstacles has, by node ID, why no VM can leave a node.
	obstacles map[string]string
}

// attempt is the offer of a VM to a destination.
type attempt struct{ alloc, node string }

// outcome is the result of an attempt. The reason is empty if the migration has started.
type outcome struct {
	at     time.Time
	reason string
}

// history is what the leader remembers between passes.
type history struct {
	attempts map[attempt]outcome
	// moving is when each node was last seen to send or receive a VM.
	moving map[string]time.Time
}

func newHistory() *history {
	return &history{attempts: map[attempt]outcome{}, moving: map[string]time.Time{}}
}

func (h *history) expire(now time.Time) {
	maps.DeleteFunc(h.attempts, func(_ attempt, o outcome) bool { return now.Sub(o.at) >= retryAfter })
	maps.DeleteFunc(h.moving, func(_ string, at time.Time) bool { return now.Sub(at) >= settleTime })
}

// Run relieves nodes until ctx is cancelled.
func (c *Controller) Run(ctx context.Context, l controllers.Leader, mover Mover) {
	defer c.setObstacles(nil)
	h, last := newHistory(), time.Time{}
	(&controller.Controller[struct{}]{
		Name: "memory-relief", Log: l.Log, Sources: []controller.Source[struct{}]{controllers.OnChange(l.Store, state.TableNodes)},
		Reconcile: func(ctx context.Context, _ struct{}) (time.Duration, error) {
			if wait := time.Until(last.Add(interval)); wait > 0 {
				return wait, nil
			}
			last = time.Now()
			p := &pass{history: h, view: l.Store.View(), now: last, memory: c.Memory, mover: mover, log: l.Log}
			obstacles := p.run(ctx)
			if c.setObstacles(obstacles); len(obstacles) == 0 {
				return 0, nil
			}
			return interval, nil
		},
	}).Run(ctx)
}

func (c *Controller) setObstacles(obstacles map[string]string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.obstacles = obstacles
}

func (c *Controller) obstacle(nodeID string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.obstacles[nodeID]
}
