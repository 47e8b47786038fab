// Package fair limits each tenant to a share of a server's CPU time, so that one tenant's requests
// cannot delay those of another.
//
// The cost of a call is known only afterwards. A call therefore pays the tenant's recent average
// when it starts, waits until the tenant's share covers that, and settles the difference later.
package fair

import (
	"context"
	"maps"
	"math"
	"sync"
	"time"

	"github.com/berthd/berth/problem"
)

const (
	// MaxOpen is the number of calls, blocking queries and streams that a tenant may have in flight.
	MaxOpen = 2048
	// MaxDelay is the longest that a new call waits. A call that would wait longer is refused.
	MaxDelay = time.Second
	// burst is how far a tenant may run ahead of its share without waiting.
	burst = time.Second
	// maxPenalty bounds how long refused calls, which also cost time, keep a tenant refused once they stop.
	maxPenalty = 500 * time.Millisecond
	// minCost is the cost of receiving, authenticating and answering any call or message.
	minCost = 100 * time.Microsecond
	// maxCost bounds one charge, so that a stalled server does not lock a tenant out.
	maxCost = 10 * time.Second
	// maxHold is how long Compute excludes other calls, in case the work waits for something.
	maxHold = 2 * time.Second
)

// Limiter holds the accounts of the tenants that have called recently.
type Limiter struct {
	cores  float64
	refuse func(tenant, cause string) error

	mu       sync.Mutex
	accounts map[string]*account
	pruned   time.Time
}

type account struct {
	paidAt  time.Time     // when the tenant's share will have covered all charges
	average time.Duration // of recent costs
	open    int
	running chan struct{} // a semaphore for Compute
}

// New returns a Limiter that allows each tenant the time of that many cores. refuse returns the error
// for a refused call.
func New(cores float64, refuse func(tenant, cause string) error) *Limiter {
	return &Limiter{cores: cores, refuse: refuse, accounts: map[string]*account{}}
}

// Call is an admitted call. A nil Call is not limited.
type Call struct {
	limiter        *Limiter
	account        *account
	prepaid, spent time.Duration
}

// Admit waits for the tenant's turn. The caller must end the returned call with Done.
func (l *Limiter) Admit(ctx context.Context, tenant string) (*Call, error) {
	l.mu.Lock()
	a := l.accountOf(tenant)
	cause := ""
	switch {
	case a.open >= MaxOpen:
		cause = "has too many requests, watches and streams open"
	case time.Until(a.paidAt) > burst+MaxDelay:
		cause = "is using more than its share of this server"
	}
	if cause != "" {
		if time.Until(a.paidAt) < burst+MaxDelay+maxPenalty {
			l.pay(a, minCost)
		}
		l.mu.Unlock()
		return nil, l.refuse(tenant, cause)
	}
	a.open++
	c := &Call{limiter: l, account: a}
	delay := c.reserve()
	l.mu.Unlock()
	if err := sleep(ctx, delay); err != nil {
		c.Done()
		return nil, err
	}
	return c, nil
}

func (l *Limiter) accountOf(tenant string) *account {
	if now := time.Now(); now.Sub(l.pruned) > time.Minute {
		l.pruned = now
		maps.DeleteFunc(l.accounts, func(_ string, a *account) bool { return a.open == 0 && a.paidAt.Before(now) })
	}
	if l.accounts[tenant] == nil {
		l.accounts[tenant] = &account{paidAt: time.Now(), average: minCost, running: make(chan struct{}, int(math.Ceil(l.cores)))}
	}
	return l.accounts[tenant]
}

// Charge adds CPU time to the cost of the call.
func (c *Call) Charge(cost time.Duration) {
	if c == nil {
		return
	}
	c.limiter.mu.Lock()
	defer c.limiter.mu.Unlock()
	c.spent += cost
}

// Compute runs work and charges its duration. A tenant computes on no more cores than its share, which
// leaves the others free during a burst, and keeps the duration close to the CPU time.
func Compute[T any](ctx context.Context, work func() (T, error)) (result T, err error) {
	c := FromContext(ctx)
	if c == nil {
		return work()
	}
	select {
	case c.account.running <- struct{}{}:
	case <-ctx.Done():
		return result, problem.From(context.Cause(ctx))
	}
	release := func() { <-c.account.running }
	began, overdue := time.Now(), time.AfterFunc(maxHold, release)
	defer func() {
		if overdue.Stop() {
			release()
		}
		c.Charge(time.Since(began))
	}()
	return work()
}

// Yield settles the cost so far, and waits for the tenant's next turn. Watches and streams call it
// before each further piece of work.
func (c *Call) Yield(ctx context.Context) error {
	if c == nil {
		return nil
	}
	c.limiter.mu.Lock()
	c.settle()
	delay := c.reserve()
	c.limiter.mu.Unlock()
	return sleep(ctx, delay)
}

// Done settles the cost of the call.
func (c *Call) Done() {
	if c == nil {
		return
	}
	c.limiter.mu.Lock()
	defer c.limiter.mu.Unlock()
	c.settle()
	c.account.open--
}

func (c *Call) reserve() (delay time.Duration) {
	delay = time.Until(c.account.paidAt) - burst
	c.prepaid = c.account.average
	c.limiter.pay(c.account, c.prepaid)
	return delay
}

func (c *Call) settle() {
	cost := min(minCost+c.spent, maxCost)
	c.limiter.pay(c.account, cost-c.prepaid)
	c.prepaid, c.spent = 0, 0
	// Calls that only waited must not hide the cost of the expensive ones, so the average falls slowly.
	weight := time.Duration(4)
	if cost < c.account.average {
		weight = 32
	}
	c.account.average += (cost - c.account.average) / weight
}

func (l *Limiter) pay(a *account, cost time.Duration) {
	if now := time.Now(); a.paidAt.Before(now) {
		a.paidAt = now
	}
	a.paidAt = a.paidAt.Add(time.Duration(float64(cost) / l.cores))
}

func sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return nil
	}
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return problem.From(context.Cause(ctx))
	}
}

type callKey struct{}

// NewContext returns a context that carries a call.
func NewContext(ctx context.Context, c *Call) context.Context {
	if c == nil {
		return ctx
	}
	return context.WithValue(ctx, callKey{}, c)
}

// FromContext returns the call of a context, or nil.
func FromContext(ctx context.Context) *Call {
	c, _ := ctx.Value(callKey{}).(*Call)
	return c
}
