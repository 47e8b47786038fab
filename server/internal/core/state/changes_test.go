package state

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// Bursts and pauses alternate, so that the ring wraps, fills and shrinks at many positions.
func TestHistoryRetainsRecentChanges(t *testing.T) {
	const limit = 2*minHistory + 100
	h, random, now := newHistory(limit), rand.New(rand.NewPCG(1, 1)), time.Unix(0, 0)
	var times []time.Time // of revision i+1
	for range 100 {
		now = now.Add(time.Duration(random.Int64N(int64(historyAge * 5 / 4))))
		for range 1 + random.IntN(limit) {
			times = append(times, now)
			*h.next(now) = Change{Revision: uint64(len(times)), Time: now}
		}
		expired, _ := slices.BinarySearchFunc(times, now.Add(-historyAge), time.Time.Compare)
		floor := uint64(max(0, len(times)-limit, min(expired, len(times)-minHistory)))
		last := floor
		h.since(floor, limit, func(c *Change) {
			if last++; c.Revision != last {
				t.Fatalf("got revision %d, want %d", c.Revision, last)
			}
		})
		if h.floor != floor || last != uint64(len(times)) {
			t.Fatalf("the history spans %d to %d, want %d to %d", h.floor, last, floor, len(times))
		}
		chunks := slices.DeleteFunc(slices.Clone(h.chunks), func(c *[historyChunk]Change) bool { return c == nil })
		if len(chunks) > h.len/historyChunk+5 {
			t.Fatalf("%d changes occupy %d chunks", h.len, len(chunks))
		}
	}
}
