package controller

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/internal/lib/startup"
)

var discard = slog.New(slog.DiscardHandler)

// start runs a controller until the returned function is called or the test ends.
func start[K comparable](t *testing.T, c *Controller[K]) (stop func()) {
	if c.Name = t.Name(); c.Log == nil {
		c.Log = discard
	}
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { c.Run(ctx) })
	stop = func() { cancel(); wg.Wait() }
	t.Cleanup(stop)
	return stop
}

// metric returns the test's value of a counter or gauge.
func metric(t *testing.T, collector prometheus.Collector) (sum float64) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(collector)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range families {
		for _, m := range family.GetMetric() {
			if m.GetLabel()[0].GetValue() == t.Name() {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
		}
	}
	return sum
}

func TestKeysConvergeAndNeverOverlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var desired, actual, running [8]atomic.Int64
		var calls atomic.Int64
		c := &Controller[int]{Workers: 3, Reconcile: func(_ context.Context, key int) (time.Duration, error) {
			if running[key].Add(1) > 1 {
				t.Errorf("key %d runs twice", key)
			}
			defer running[key].Add(-1)
			want, n := desired[key].Load(), calls.Add(1)
			time.Sleep(time.Duration(n%7) * time.Millisecond)
			switch n % 5 {
			case 0:
				return 0, errors.New("failed")
			case 1:
				panic("bug")
			}
			actual[key].Store(want)
			return 0, nil
		}}
		stop := start(t, c)
		random := rand.New(rand.NewPCG(1, 2))
		for range 2000 {
			key := random.IntN(len(desired))
			desired[key].Add(1)
			c.Add(key)
			time.Sleep(time.Duration(random.IntN(500)) * time.Microsecond)
		}
		time.Sleep(time.Hour)
		c.queue.mu.Lock()
		if len(c.queue.items) != 0 || calls.Load() > 1000 {
			t.Errorf("%d keys remain after %d calls", len(c.queue.items), calls.Load())
		}
		c.queue.mu.Unlock()
		stop()
		for key := range desired {
			if got, want := actual[key].Load(), desired[key].Load(); got != want {
				t.Errorf("key %d is at %d, want %d", key, got, want)
			}
		}
	})
}

func TestBackoffAndRequeue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var times []time.Duration
		var log strings.Builder
		began, errorsBefore := time.Now(), metric(t, errorsTotal)
		c := &Controller[Key]{Log: slog.New(slog.NewTextHandler(&log, nil)), MaxBackoff: 300 * time.Millisecond}
		c.Reconcile = func(context.Context, Key) (time.Duration, error) {
			switch times = append(times, time.Since(began)); len(times) {
			case 1, 2, 3, 5:
				return time.Hour, errors.New("failed")
			case 4, 6:
				return 10 * time.Second, nil
			}
			return 0, nil
		}
		c.Add(Key{"default", "a"})
		stop := start(t, c)
		time.Sleep(15 * time.Second)
		c.Add(Key{"default", "a"})
		time.Sleep(2 * time.Hour)
		stop()
		if got, want := fmt.Sprint(times), "[0s 100ms 300ms 600ms 10.6s 10.7s 15s]"; got != want {
			t.Errorf("reconciled at %s, want %s", got, want)
		}
		if n := strings.Count(log.String(), "namespace=default name=a error=failed"); n != 2 {
			t.Errorf("want one record for each series of failures:\n%s", &log)
		}
		if n := metric(t, errorsTotal) - errorsBefore; n != 4 {
			t.Errorf("%v errors were counted, want 4", n)
		}
	})
}

func TestOnlyLastingFailuresAreWarningsAtBoot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		began := time.Now()
		c := &Controller[Key]{Log: slog.New(startup.NewHandler(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn})))}
		c.Reconcile = func(_ context.Context, key Key) (time.Duration, error) {
			if key.Name == "late" && time.Since(began) > 10*time.Second {
				return 0, nil
			}
			return 0, errors.New("no interface")
		}
		c.Add(Key{Name: "late"})
		c.Add(Key{Name: "broken"})
		stop := start(t, c)
		time.Sleep(2 * startup.Grace)
		synctest.Wait() // a timer has written the warning
		stop()
		if got := log.String(); strings.Count(got, "WARN") != 1 || !strings.Contains(got, "name=broken") {
			t.Errorf("want one warning, for the key that still fails:\n%s", got)
		}
	})
}

func TestSourcesRestartAndResync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		starts, calls, before := 0, 0, metric(t, restartsTotal)
		stop := start(t, &Controller[int]{
			Resync:    time.Minute,
			Reconcile: func(context.Context, int) (time.Duration, error) { calls++; return 0, nil },
			Sources: []Source[int]{func(_ context.Context, add func(int)) {
				if starts++; starts == 1 {
					panic("bug")
				}
				add(1)
			}},
		})
		time.Sleep(150 * time.Second)
		stop()
		if restarts := metric(t, restartsTotal) - before; calls != 3 || restarts != 1 {
			t.Errorf("%d calls and %v restarts, want 3 and 1", calls, restarts)
		}
	})
}

func TestStopDiscardsTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		finished := 0
		c := &Controller[int]{Reconcile: func(ctx context.Context, _ int) (time.Duration, error) {
			<-ctx.Done()
			time.Sleep(time.Second)
			finished++
			return 0, ctx.Err()
		}}
		stop := start(t, c)
		for key := range 5 {
			c.Add(key)
		}
		synctest.Wait()
		depth := metric(t, queueDepth)
		stop()
		if after := metric(t, queueDepth); depth != 4 || after != 0 || finished != 1 || metric(t, errorsTotal) != 0 {
			t.Errorf("depth %v, then %v; %d calls finished", depth, after, finished)
		}
	})
}

func TestSuperviseRestartsUntilSuccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		runs := 0
		Supervise(t.Context(), discard, t.Name(), func(context.Context) error {
			switch runs++; runs {
			case 1:
				panic("bug")
			case 2:
				return errors.New("failed")
			}
			return nil
		})
		if runs != 3 {
			t.Errorf("%d runs, want 3", runs)
		}
	})
}
