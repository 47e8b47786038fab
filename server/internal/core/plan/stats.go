package plan

import (
	"sync/atomic"
	"time"
)

// Stats holds a loop's counters and backlog.
type Stats struct {
	// Placed, Refused and Failed count placements that were committed, refused by the FSM, and
	// part of a failed entry.
	Placed, Refused, Failed uint64
	// Looks counts evaluations. Tests counts the checks of a blocked ask against a changed node or
	// quota.
	Looks, Tests uint64
	// Holds counts the searches for capacity to hold for the head of the queue.
	Holds uint64
	// GangRestarts counts the attempts of gangs that were placed after the first.
	GangRestarts uint64
	// Ready counts the jobs that wait to be evaluated, Blocked counts the jobs that wait for
	// capacity, and Flying counts the log entries in flight.
	Ready, Blocked, Flying int64
	// Deferred counts the nodes of a mass outage whose turn has not come.
	Deferred int64
}

type counters struct {
	placed, refused, failed, evaluations, tests, holds atomic.Uint64
	gangRestarts                                       atomic.Uint64
	ready, blocked, inFlight                           atomic.Int64
}

// Stats returns the current values. It is safe for concurrent use.
func (l *Loop) Stats() Stats {
	c := &l.stats
	return Stats{
		Placed: c.placed.Load(), Refused: c.refused.Load(), Failed: c.failed.Load(), Looks: c.evaluations.Load(), Tests: c.tests.Load(),
		Holds: c.holds.Load(), Ready: c.ready.Load(), Blocked: c.blocked.Load(), Flying: c.inFlight.Load(),
		GangRestarts: c.gangRestarts.Load(),
		Deferred:     l.outages.deferredNodes(time.Now()),
	}
}
