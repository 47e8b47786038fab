package health

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// pendingInterval is the maximum interval of a pending check, so that a task that starts within
// one second is ready within two seconds. Failures still count at most once per configured
// interval.
const pendingInterval = time.Second

// Pool limits how many of a node's checks run concurrently.
type Pool struct {
	slots   chan struct{}
	clients clients
	wg      sync.WaitGroup // one for each armed timer and each run
}

// NewPool returns a pool that runs at most n checks concurrently.
func NewPool(n int) *Pool {
	return &Pool{slots: make(chan struct{}, n), clients: newClients()}
}

// Wait blocks until every check has been stopped and has finished.
func (p *Pool) Wait() { p.wg.Wait() }

// Check runs a probe periodically until it is stopped.
type Check struct {
	pool     *Pool
	probe    Prober
	rules    Rules
	onChange func(State)
	started  time.Time
	ctx      context.Context
	cancel   context.CancelFunc

	mu      sync.Mutex
	state   State
	counted time.Time // when a failure last counted
	timer   *time.Timer
}

// Start runs a check from the given state. onChange is called, never concurrently, when the status
// or Unknown changes, or the output of a non-passing check changes.
func (p *Pool) Start(probe Prober, rules Rules, from State, onChange func(State)) *Check {
	ctx, cancel := context.WithCancel(context.Background()) // cancelled by Stop
	c := &Check{pool: p, probe: probe, rules: rules, state: from, onChange: onChange, started: time.Now(), ctx: ctx, cancel: cancel}
	c.counted = c.started
	c.mu.Lock()
	defer c.mu.Unlock()
	p.wg.Add(1)
	// Jitter spreads out checks that start together.
	c.timer = time.AfterFunc(rand.N(min(rules.Interval, pendingInterval)), c.run)
	return c
}

// Stop stops the check without waiting, so onChange may be called once more.
func (c *Check) Stop() {
	c.cancel()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.timer.Stop() {
		c.pool.wg.Done()
	}
}

func (c *Check) run() {
	defer c.pool.wg.Done()
	select {
	case c.pool.slots <- struct{}{}:
	case <-c.ctx.Done():
		return
	}
	ctx, cancel := context.WithTimeout(c.ctx, c.rules.Timeout)
	o := c.probe.Probe(ctx)
	cancel()
	<-c.pool.slots
	if c.ctx.Err() != nil {
		return
	}
	o.Output = clip(o.Output)
	before, after := c.applyOutcome(o)
	if before.Status != after.Status || before.Unknown != after.Unknown || after.Status != berthv1.CheckState_passing && before.Output != after.Output {
		c.onChange(after)
	}
	c.arm()
}

// applyOutcome updates the check's state, and returns the old and the new state.
func (c *Check) applyOutcome(o Outcome) (before, after State) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	counts := now.Sub(c.started) >= c.rules.StartPeriod && now.Sub(c.counted) >= c.rules.Interval*9/10
	if counts && !o.Unknown {
		c.counted = now
	}
	before = c.state
	c.state = before.After(o, c.rules, counts, now)
	return before, c.state
}

// arm schedules the next run, with jitter so that checks do not stay synchronized.
func (c *Check) arm() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return
	}
	wait := c.rules.Interval
	if c.state.Status == berthv1.CheckState_pending {
		wait = min(wait, pendingInterval)
	}
	c.pool.wg.Add(1)
	c.timer.Reset(wait - wait/40 + rand.N(wait/20+1))
}
