package delay

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestDelays(t *testing.T) {
	exact, jittered := Doubling(time.Second, 5*time.Second), Jittered(time.Second, 5*time.Second)
	for range 2 {
		for i, want := range []time.Duration{time.Second, 2 * time.Second, 4 * time.Second, 5 * time.Second, 5 * time.Second} {
			if got := exact.NextBackOff(); got != want {
				t.Errorf("delay %d = %v, want %v", i, got, want)
			}
			if got := jittered.NextBackOff(); got < want/2 || got > want*3/2+1 {
				t.Errorf("jittered delay %d = %v, want %v ± 50%%", i, got, want)
			}
		}
		exact.Reset()
		jittered.Reset()
	}
}

func TestSleepAndPoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := Sleep(ctx, time.Second); err != nil || time.Since(start) != time.Second {
			t.Errorf("Sleep() = %v after %v", err, time.Since(start))
		}
		after := func(d time.Duration) func() bool { return func() bool { return time.Since(start) >= d } }
		if !Poll(ctx, time.Hour, after(2*time.Second)) || time.Since(start) > 2050*time.Millisecond {
			t.Errorf("Poll saw its condition after %v", time.Since(start))
		}
		if Poll(ctx, time.Second, after(4*time.Second)) {
			t.Error("Poll outlasted its timeout")
		}
		if err := Sleep(ctx, time.Hour); err == nil || time.Since(start) != time.Minute {
			t.Errorf("a cancelled Sleep() = %v after %v", err, time.Since(start))
		}
	})
}

func TestFixedIntervals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start, calls := time.Now(), 0
		third := func() bool { calls++; return calls%3 == 0 }
		if !PollEvery(t.Context(), time.Second, time.Hour, third) || time.Since(start) != 2*time.Second {
			t.Errorf("PollEvery made %d calls in %v", calls, time.Since(start))
		}
		if err := Until(t.Context(), time.Second, func() (bool, error) { return third(), nil }); err != nil || time.Since(start) != 4*time.Second {
			t.Errorf("Until() = %v after %v", err, time.Since(start))
		}
		if PollEvery(t.Context(), time.Minute, time.Second, third) || time.Since(start) != 5*time.Second {
			t.Errorf("PollEvery outlasted its timeout: %v", time.Since(start))
		}
		failure := errors.New("failure")
		if err := Until(t.Context(), time.Second, func() (bool, error) { return false, failure }); !errors.Is(err, failure) {
			t.Errorf("Until() = %v, want the condition's error", err)
		}
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Minute, failure)
		defer cancel()
		if err := Until(ctx, time.Second, func() (bool, error) { return false, nil }); !errors.Is(err, failure) {
			t.Errorf("a cancelled Until() = %v, want the cause", err)
		}
	})
}
