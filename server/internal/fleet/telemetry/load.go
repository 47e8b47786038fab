package telemetry

import (
	"slices"
	"time"

	"github.com/berthd/berth/server/internal/core/state"
)

// replica holds the recent reports on a service from one load balancer replica or sidecar.
type replica struct {
	intervals []interval // oldest first; never empty
	held      uint32
	active    map[string]uint32 // by instance, in the last report
}

type interval struct {
	end               time.Time
	length            time.Duration
	requests, refused uint64
	active            uint32
}

func (r *replica) age(now time.Time) time.Duration {
	return now.Sub(r.intervals[len(r.intervals)-1].end)
}

// window summarizes the reports within rateWindow.
type window struct{ requests, refused, rate, active float64 }

// window counts time without reports as at least a second, so that one urgent report does not look like a flood.
func (r *replica) window() (w window) {
	var seconds float64
	for _, in := range slices.Backward(r.intervals) {
		if r.intervals[len(r.intervals)-1].end.Sub(in.end) >= rateWindow {
			break
		}
		w.requests += float64(in.requests)
		w.refused += float64(in.refused)
		w.active += float64(in.active) * in.length.Seconds()
		seconds += in.length.Seconds()
	}
	w.rate, w.active = w.requests/max(seconds, 1), w.active/seconds
	return w
}

// concurrency adds the refused requests to those in flight, as if they had lasted as long. They at most double the
// result, because clients that retry are counted many times.
func (w window) concurrency() float64 {
	return w.active + min(w.active*w.refused/max(w.requests-w.refused, 1), w.refused, w.active)
}

// Load is the current traffic to a service through all load balancers and sidecars.
type Load struct {
	// Replicas lists the replicas with a current report. The numbers omit all other replicas.
	Replicas []state.AllocID
	// Silent lists the replicas that had traffic when they stopped reporting, for up to silenceRetention.
	Silent []state.AllocID
	// Rate is in requests per second.
	Rate float64
	// Concurrency is the mean number of requests that are in flight, are waiting or were refused.
	Concurrency float64
	// Active holds the requests in flight by the ID of their instance.
	Active map[string]uint64
	// Held is the number of requests that wait for an instance.
	Held uint32
	// LastRequest is when a request was last reported as new or in progress; zero if never.
	LastRequest time.Time
}

// Load returns the current traffic to a service.
func (s *Store) Load(key Service, now time.Time) Load {
	s.mu.RLock()
	defer s.mu.RUnlock()
	v := s.services[key]
	if v == nil {
		return Load{}
	}
	load := Load{LastRequest: v.lastRequest, Active: map[string]uint64{}}
	var sum window
	for id, r := range v.replicas {
		switch w := r.window(); {
		case r.age(now) <= trafficTimeout:
			load.Replicas = append(load.Replicas, id)
			load.Held += r.held
			sum = window{sum.requests + w.requests, sum.refused + w.refused, sum.rate + w.rate, sum.active + w.active}
			for instance, n := range r.active {
				load.Active[instance] += uint64(n)
			}
		case r.age(now) <= silenceRetention && w != window{}:
			load.Silent = append(load.Silent, id)
		}
	}
	load.Rate, load.Concurrency = sum.rate, sum.concurrency()
	return load
}
