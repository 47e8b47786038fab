package clustercheck

import (
	"cmp"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Tests between hosts do not try every pair. They run around a ring, so that each host has two partners, and then give
// each host that did badly with both a third one that did well. That attributes a fault with at most 2n tests.

// link is a test between two hosts, which are indexes.
type link struct {
	a, b   int
	result *result
}

func (l link) ok() bool { return l.result.outcome == berthv1.CheckResult_ok }

func ring(hosts int) (links []link) {
	for i := range hosts {
		if next := (i + 1) % hosts; next > i || hosts > 2 {
			links = append(links, link{a: i, b: next})
		}
	}
	return links
}

// standings summarizes finished links.
type standings struct {
	// links has each host's links, and best its passed one with the highest value, or nil.
	links [][]link
	best  []*result
	// median is that of the best values.
	median float64
}

func standingsOf(hosts int, links []link) standings {
	s := standings{links: make([][]link, hosts), best: make([]*result, hosts)}
	for _, l := range links {
		for _, host := range []int{l.a, l.b} {
			if s.links[host] = append(s.links[host], l); l.ok() && (s.best[host] == nil || l.result.value > s.best[host].value) {
				s.best[host] = l.result
			}
		}
	}
	var values []float64
	for _, r := range s.best {
		if r != nil {
			values = append(values, r.value)
		}
	}
	if slices.Sort(values); len(values) > 0 {
		s.median = values[len(values)/2]
	}
	return s
}

// good reports whether a host has passed with some partner, with at least half of the usual value.
func (s standings) good(host int) bool {
	return s.best[host] != nil && s.best[host].value >= s.median/2
}

// retries pairs each host that is not good with a good one that it has not met. Both of its partners may be at fault.
func (s standings) retries() (links []link) {
	var good []int
	for host := range s.best {
		if s.good(host) {
			good = append(good, host)
		}
	}
	for host, own := range s.links {
		if s.good(host) || slices.ContainsFunc(own, func(l link) bool { return s.good(l.a) || s.good(l.b) }) || len(good) == 0 {
			continue
		}
		links = append(links, link{a: host, b: good[len(links)%len(good)]})
	}
	return links
}

// verdict returns a host's result, or nil if it has had no partner. A failed link counts against a host unless
// that has passed with another partner and the link's other host has not.
func (s standings) verdict(host int) *result {
	var inconclusive *result
	for _, l := range s.links[host] {
		switch other := l.a + l.b - host; {
		case l.ok():
		case l.result.outcome != berthv1.CheckResult_failed:
			inconclusive = cmp.Or(inconclusive, l.result)
		case s.best[other] != nil:
			return l.result
		case s.best[host] == nil:
			inconclusive = l.result // a failure with a working partner has the more useful cause
		}
	}
	if s.best[host] == nil {
		return inconclusive
	}
	r := *s.best[host]
	if !s.good(host) {
		r.outcome = berthv1.CheckResult_slow
	}
	return &r
}
