package dispatch

import "time"

// A message costs far more than an allocation in it, and a large job comes by every node again and
// again. So while news keeps coming, sessions are woken at an even pace, each with all that has gathered for it.
const (
	// paceRate sessions are woken a second; at most paceBurst turns are saved up. While more than half of those are
	// left there is no rush: all go at once that one look at the state has found news for.
	paceBurst = 100
	paceRate  = 500
	// paceWithin bounds the wait, but for a tick: where more wait, the pace is as much higher. With one second, messages
	// take so much of the CPU that a job on 10,000 nodes is running later, not sooner.
	paceWithin = 3 * time.Second
	// paceCalm without news, there is nothing to wait for: all are woken.
	paceCalm = 100 * time.Millisecond
	// paceTick is how often some are woken, at least.
	paceTick = 20 * time.Millisecond
)

// pacer wakes sessions that have news, first come first served, by a token bucket. It is the feed's alone.
type pacer struct {
	waiting  []*session
	most     int // that have waited at a time since none did
	tokens   float64
	filled   time.Time // tokens
	lastNews time.Time // for anybody who waits
}

// wake wakes those whose turn it is, and says when to be called again; 0: nobody waits.
func (p *pacer) wake(now time.Time) time.Duration {
	p.tokens += now.Sub(p.filled).Seconds() * max(paceRate, float64(p.most)/paceWithin.Seconds())
	all := now.Sub(p.lastNews) >= paceCalm
	if p.most == 0 {
		p.tokens = min(p.tokens, paceBurst)
		all = all || p.tokens > paceBurst/2
	}
	p.filled, p.most = now, max(p.most, len(p.waiting))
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
	p.most = 0
	return 0
}
