package dispatch

import (
	"time"

	"github.com/berthd/berth/server/internal/fleet/outage"
)

// ListeningSince returns the time since which this leader has been able to receive heartbeats
// without interruption. It is current even if the process has only just resumed from a freeze.
func (d *Dispatcher) ListeningSince() time.Time {
	l := d.liveness
	l.mu.Lock()
	listening, lastSweep := l.listening, l.lastSweep
	l.mu.Unlock()
	return listeningSince(listening, lastSweep, time.Now(), d.ttlFor(time.Duration(d.period.Load())))
}

func (l *liveness) recordSweep(listening, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.listening, l.lastSweep = listening, now
}

// massOutageBegins reports whether the expired nodes are the first of a mass outage. Nodes that go
// silent together time out up to two heartbeat intervals apart. The sweep waits that long, so that
// the plan loop sees the size of the outage before it replaces anything.
func (l *liveness) massOutageBegins(expired, total int, now time.Time, ttl, interval time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if expired == 0 || now.Sub(l.oldest) > ttl+2*interval {
		return false
	}
	late := 0
	for _, h := range l.nodes {
		if silence := now.Sub(h.at); silence > ttl/2 && silence <= ttl {
			late++
		}
	}
	return late > 0 && outage.IsMass(expired+late, total)
}
