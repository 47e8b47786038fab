package dispatch

import "time"

// A message costs far more than each allocation in it, and a large job updates every node many
// times. While updates keep arriving, sessions are therefore woken at a steady rate, each with its
// accumulated updates.
const (
	// paceRate sessions are woken per second, with a burst of paceBurst. While over half of the
	// burst is left, all sessions with updates are woken immediately.
	paceBurst = 100
	paceRate  = 500
	// paceMaxDelay is the maximum delay of an update, plus at most one tick. The wake-up rate
	// rises with the backlog to meet it. With a limit of one second, the extra messages use so
	// much CPU that a job on 10,000 nodes starts later.
	paceMaxDelay = 3 * time.Second
	// After paceIdle without updates, all waiting sessions are woken.
	paceIdle = 100 * time.Millisecond
	// paceTick is the maximum interval between wake-ups.
	paceTick = 20 * time.Millisecond
)

// pacer wakes sessions in FIFO order, limited by a token bucket. Only the feed uses it.
type pacer struct {
	waiting     []*session
	peakBacklog int // largest backlog since the queue was last empty
	tokens      float64
	filled      time.Time // last refill of the tokens
	lastUpdate  time.Time // last update for any waiting session
}

// wake wakes the sessions that are due, and returns the delay until the next call, or 0 if none is
// waiting.
func (p *pacer) wake(now time.Time) time.Duration {
	p.tokens += now.Sub(p.filled).Seconds() * max(paceRate, float64(p.peakBacklog)/paceMaxDelay.Seconds())
	all := now.Sub(p.lastUpdate) >= paceIdle
	if p.peakBacklog == 0 {
		p.tokens = min(p.tokens, paceBurst)
		all = all || p.tokens > paceBurst/2
	}
	p.filled, p.peakBacklog = now, max(p.peakBacklog, len(p.waiting))
	n := min(int(p.tokens), len(p.waiting))
	if p.tokens -= float64(n); all {
		n = len(p.waiting)
	}
	for _, s := range p.waiting[:n] {
		s.release()
	}
	clear(p.waiting[:n])
	if p.waiting = p.waiting[n:]; len(p.waiting) > 0 {
		return paceTick
	}
	p.peakBacklog = 0
	return 0
}
