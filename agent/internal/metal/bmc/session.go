package bmc

import (
	"context"
	"errors"
	"time"

	"golang.org/x/time/rate"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
)

const (
	// idleTimeout is how long an unused session stays open. BMCs have as few as four sessions,
	// and some expire one after 30 s.
	idleTimeout = 20 * time.Second
	// loginBackoff is the delay before retrying a rejected login, so that the BMC does not lock
	// the account.
	loginBackoff = 10 * time.Second
	// A command that a busy BMC refuses is repeated for commandRetries, and a step for stepRetries.
	commandRetries, stepRetries = 20 * time.Second, 3 * time.Second
	// preemptAfter is how long a step may run once a command waits. Cancelling a request costs the
	// command a new TLS handshake, which takes longer.
	preemptAfter = 250 * time.Millisecond
)

// rejection is the last rejected login.
type rejection struct {
	err error
	at  time.Time
}

func (r rejection) recent() error {
	if time.Since(r.at) < loginBackoff {
		return r.err
	}
	return nil
}

// acquire takes the lock ahead of all steps.
func (c *Client) acquire(ctx context.Context) error {
	c.mu.Lock()
	if c.waiting++; c.preempt != nil {
		defer time.AfterFunc(preemptAfter, c.preempt).Stop()
	}
	c.mu.Unlock()
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.waiting--
	}()
	return take(ctx, c.lock)
}

func (c *Client) release() { <-c.lock }

func take(ctx context.Context, lock chan<- struct{}) error {
	select {
	case lock <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// do runs one command on the session.
func (c *Client) do(ctx context.Context, operation string, timeout time.Duration, command func(context.Context) error) error {
	err := whileBusy(ctx, commandRetries, func() error {
		if err := c.acquire(ctx); err != nil {
			return err
		}
		defer c.release()
		return c.run(ctx, timeout, &c.commandLogin, command)
	})
	if err != nil && ctx.Err() != nil && !isTransient(err) {
		return ctx.Err()
	}
	return c.wrapError(operation, err)
}

// list runs a read that consists of many steps. The session is open when read starts.
func (c *Client) list(ctx context.Context, operation string, read func(context.Context) error) error {
	if err := take(ctx, c.listing); err != nil {
		return err
	}
	defer func() { <-c.listing }()
	listCtx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	err := c.step(listCtx, noRequest)
	if err == nil {
		err = recovered(listCtx, read)
	}
	switch {
	case err != nil && ctx.Err() != nil:
		return ctx.Err()
	case err != nil && listCtx.Err() != nil:
		err = problem.New(problem.Timeout, "", "the listing is incomplete after %s", listTimeout).WithRemedy("try again when the BMC is less busy")
	}
	return c.wrapError(operation, err)
}

// step is the client's stepper.
func (c *Client) step(ctx context.Context, request func(context.Context) error) error {
	return whileBusy(ctx, stepRetries, func() error {
		for {
			if preempted, err := c.tryStep(ctx, request); !preempted {
				return err
			}
			if err := delay.Sleep(ctx, preemptAfter); err != nil {
				return err
			}
		}
	})
}

func (c *Client) tryStep(ctx context.Context, request func(context.Context) error) (preempted bool, err error) {
	if err := take(ctx, c.lock); err != nil {
		return false, err
	}
	defer c.release()
	stepCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer c.setPreempt(nil)
	if waiting := c.setPreempt(cancel); waiting {
		return true, nil
	}
	err = c.run(stepCtx, commandTimeout, &c.listLogin, request)
	return err != nil && stepCtx.Err() != nil && ctx.Err() == nil, err
}

// setPreempt sets the function that cancels the running step, and reports whether a command waits.
func (c *Client) setPreempt(cancel func()) (waiting bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.preempt = cancel
	return c.waiting > 0
}

// whileBusy repeats attempt for up to limit while the BMC refuses it as busy.
func whileBusy(ctx context.Context, limit time.Duration, attempt func() error) error {
	deadline := time.Now().Add(limit)
	for pause := 500 * time.Millisecond; ; pause = min(2*pause, 2*time.Second) {
		err := attempt()
		r, ok := errors.AsType[*refusal](err)
		if !ok || !r.transient {
			return err
		}
		if wait := max(pause, r.retryAfter); time.Until(deadline) < wait || delay.Sleep(ctx, wait) != nil {
			return err
		}
	}
}

// run executes a request while the lock is held. If a reused session has gone stale, for example
// because the BMC was reset, the request is repeated on a new one.
func (c *Client) run(ctx context.Context, timeout time.Duration, login *rejection, request func(context.Context) error) error {
	if err := c.commandLogin.recent(); err != nil {
		return err
	}
	if err := login.recent(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	reused := c.connected
	err := c.try(ctx, request)
	if err != nil && reused && !c.connected && ctx.Err() == nil {
		err = c.try(ctx, request)
	}
	if r, ok := errors.AsType[*refusal](err); ok && r.login {
		*login = rejection{err, time.Now()}
	}
	return err
}

func (c *Client) try(ctx context.Context, request func(context.Context) error) error {
	err := recovered(ctx, func(ctx context.Context) error {
		if !c.connected {
			if err := c.proto.connect(ctx); err != nil {
				return err
			}
			c.connected, c.idle = true, time.AfterFunc(idleTimeout, c.Close)
		}
		c.idle.Stop()
		defer c.idle.Reset(idleTimeout)
		return request(ctx)
	})
	if p, answered := errors.AsType[*problem.Error](err); err != nil && (!answered || p.Kind == problem.Internal) {
		c.disconnect()
	}
	return err
}

// recovered calls f. A malformed response must not crash the agent in a library's parser.
func recovered(ctx context.Context, f func(context.Context) error) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = errMalformed(cause)
		}
	}()
	return f(ctx)
}

func (c *Client) disconnect() {
	if c.connected {
		c.idle.Stop()
		c.proto.close()
		c.connected = false
	}
}

// newLimiter allows perSecond requests on the wire, in bursts of at most ten.
func newLimiter(perSecond rate.Limit) *rate.Limiter { return rate.NewLimiter(perSecond, 10) }
