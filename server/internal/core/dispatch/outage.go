package dispatch

import "time"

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

// outageBegins reports whether other nodes are about to follow the expired ones. Nodes that go
// silent together time out up to two heartbeat intervals apart. The sweep waits that long, so that
// the plan loop sees the whole outage, and restarts its work in order of priority.
func (l *liveness) outageBegins(expired int, now time.Time, ttl, interval time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if expired == 0 || now.Sub(l.oldest) > ttl+2*interval {
		return false
	}
	for _, h := range l.nodes {
		if silence := now.Sub(h.at); silence > ttl/2 && silence <= ttl {
			return true
		}
	}
	return false
}
