package volumes

import (
	"testing"
	"time"
)

func TestForecastFollowsTheLastDay(t *testing.T) {
	var last *probed
	now, used := time.Unix(0, 0), uint64(0)
	// grow probes once a minute, and returns the time until 100,000 MiB are used.
	grow := func(minutes int, mibPerMinute uint64) time.Duration {
		for range minutes {
			now, used = now.Add(time.Minute), used+mibPerMinute
			next := &probed{usedMiB: used}
			next.continueHistory(last, now)
			last = next
		}
		return last.fullIn(100_000, now).Round(time.Minute)
	}
	if got := grow(50, 100); got != 0 {
		t.Errorf("an estimate of %s from less than an hour", got)
	}
	if got := grow(50, 100); got != 900*time.Minute {
		t.Errorf("got %s, want 15h", got)
	}
	if got := grow(25*60, 0); got != 0 || len(last.history) > 49 {
		t.Errorf("got %s from %d samples after a day without growth", got, len(last.history))
	}
}
