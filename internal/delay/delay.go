// Package delay configures the exponential backoff of retry, reconnect and polling loops. Callers
// write the loops themselves, because they differ in what they retry and when they reset the
// backoff.
//
// Delays that are stored or replicated, such as those of restart and reschedule policies, are
// computed from their policies instead. Packages client, plugins and cgroup keep their own
// one-line loops, so that API clients, plugins and the exec shim gain no dependency.
package delay

import (
	"time"

	"github.com/cenkalti/backoff/v5"
)

// Backoff yields successive delays from NextBackOff, and starts over after Reset. It is not safe
// for concurrent use.
type Backoff = backoff.ExponentialBackOff

// Doubling returns a backoff whose delay starts at first and doubles up to limit.
func Doubling(first, limit time.Duration) *Backoff {
	return &Backoff{InitialInterval: first, Multiplier: 2, MaxInterval: limit}
}

// Jittered is like Doubling, but varies each delay by up to 50% in either direction, so that
// clients that fail together do not retry together.
func Jittered(first, limit time.Duration) *Backoff {
	b := Doubling(first, limit)
	b.RandomizationFactor = 0.5
	return b
}
