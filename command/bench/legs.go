package bench

import (
	"strings"
	"sync"
	"time"
)

// Legs breaks down the latency of a one-allocation job from submission to its agent.
type Legs struct {
	// The legs are consecutive phases. They end, in order, when the leader proposes the job,
	// applies the job and applies its allocation (0 if both are in one log entry), and when the
	// agent receives the allocation.
	ToLeader   Quantiles `json:"to_leader"`
	Registered Quantiles `json:"registered"`
	Placed     Quantiles `json:"placed"`
	ToAgent    Quantiles `json:"to_agent"`
}

// legs records the timestamps of one-allocation jobs. Log timestamps are comparable, because the
// leader runs in this process.
type legs struct {
	mu   sync.Mutex
	jobs map[string]*timeline
}

// timeline holds the timestamps of one job.
type timeline struct{ submitted, proposed, registered, placed, arrived time.Time }

func newLegs() *legs { return &legs{jobs: map[string]*timeline{}} }

// update updates the timeline of a one-allocation job, and ignores other jobs.
func (l *legs) update(job string, fn func(*timeline)) {
	if !strings.HasPrefix(job, onePrefix) && !strings.HasPrefix(job, smallPrefix) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	j := l.jobs[job]
	if j == nil {
		j = &timeline{}
		l.jobs[job] = j
	}
	fn(j)
}

// result summarizes the arrived jobs whose names start with prefix.
func (l *legs) result(prefix string) Legs {
	l.mu.Lock()
	defer l.mu.Unlock()
	var toLeader, registered, placed, toAgent []time.Duration
	for name, j := range l.jobs {
		if !strings.HasPrefix(name, prefix) || j.placed.IsZero() || j.arrived.IsZero() {
			continue
		}
		toLeader = append(toLeader, j.proposed.Sub(j.submitted))
		registered = append(registered, j.registered.Sub(j.proposed))
		placed = append(placed, j.placed.Sub(j.registered))
		toAgent = append(toAgent, j.arrived.Sub(j.placed))
	}
	return Legs{ToLeader: quantiles(toLeader), Registered: quantiles(registered), Placed: quantiles(placed), ToAgent: quantiles(toAgent)}
}
