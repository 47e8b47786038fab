package fair

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/berthd/berth/problem"
)

var errRefused = errors.New("refused")

func newLimiter() *Limiter { return New(0.5, func(string, string) error { return errRefused }) }

func admit(t *testing.T, l *Limiter, tenant string) *Call {
	t.Helper()
	c, err := l.Admit(t.Context(), tenant)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestFloodGetsItsShareAndDelaysNoOtherTenant(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		cost := time.Duration(rapid.IntRange(20, 200).Draw(r, "milliseconds")) * time.Millisecond
		const duration = 20 * time.Second
		var used, refused atomic.Int64
		var otherWaited time.Duration
		synctest.Test(t, func(t *testing.T) {
			l := newLimiter()
			var calls sync.WaitGroup
			for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(cost / 5) {
				calls.Go(func() {
					c, err := l.Admit(t.Context(), "flood")
					if err != nil {
						refused.Add(1)
						return
					}
					c.Charge(cost)
					used.Add(int64(cost))
					c.Done()
				})
			}
			began := time.Now()
			admit(t, l, "other").Done()
			otherWaited = time.Since(began)
			calls.Wait()
		})
		share := time.Duration(used.Load()).Seconds() / duration.Seconds()
		if share < 0.45 || share > 0.6 || refused.Load() == 0 || otherWaited != 0 {
			r.Fatalf("the flood used %.2f cores, %d calls were refused, and the other tenant waited %v", share, refused.Load(), otherWaited)
		}
	})
}

func TestRefusedCallsUseTheShareUntilTheyStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLimiter()
		c := admit(t, l, "flood")
		c.Charge(1100 * time.Millisecond)
		c.Done()
		for end := time.Now().Add(5 * time.Second); time.Now().Before(end); time.Sleep(minCost) {
			if _, err := l.Admit(t.Context(), "flood"); !errors.Is(err, errRefused) {
				t.Fatalf("a call was admitted although refusals take twice the share: %v", err)
			}
		}
		time.Sleep(time.Second) // the Retry-After
		admit(t, l, "flood").Done()
	})
}

func TestOrdinaryUseNeverWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLimiter()
		for range 10 {
			began := time.Now()
			for range 40 {
				c := admit(t, l, "shop")
				c.Charge(10 * time.Millisecond)
				c.Done()
			}
			if waited := time.Since(began); waited != 0 {
				t.Fatalf("a burst waited %v", waited)
			}
			time.Sleep(time.Second)
		}
	})
}

func TestOpenCallsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLimiter()
		var last *Call
		for range MaxOpen {
			last = admit(t, l, "shop")
		}
		time.Sleep(time.Hour) // an account with open calls is never pruned
		if _, err := l.Admit(t.Context(), "shop"); !errors.Is(err, errRefused) {
			t.Fatalf("call %d: %v", MaxOpen+1, err)
		}
		admit(t, l, "other").Done()
		last.Done()
		admit(t, l, "shop")
	})
}

func TestStreamsArePacedButNotRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, began := admit(t, newLimiter(), "shop"), time.Now()
		for range 1000 {
			c.Charge(10 * time.Millisecond)
			if err := c.Yield(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(began); took < 19*time.Second || took > 21*time.Second {
			t.Errorf("10 s of work on half a core took %v", took)
		}
	})
}

func TestComputeIsSerialButWorkThatWaitsDoesNotBlockIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, began := newLimiter(), time.Now()
		var calls sync.WaitGroup
		var started []time.Duration
		for _, d := range []time.Duration{10 * time.Millisecond, time.Hour, 0} {
			c := admit(t, l, "shop")
			calls.Go(func() {
				_, _ = Compute(NewContext(t.Context(), c), func() (bool, error) {
					l.mu.Lock()
					started = append(started, time.Since(began))
					l.mu.Unlock()
					time.Sleep(d)
					return true, nil
				})
			})
			synctest.Wait()
		}
		calls.Wait()
		if want := []time.Duration{0, 10 * time.Millisecond, 10*time.Millisecond + maxHold}; !slices.Equal(started, want) {
			t.Errorf("started at %v, want %v", started, want)
		}
	})
}

func TestStallDoesNotLockATenantOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLimiter()
		stalled := admit(t, l, "shop")
		stalled.Charge(time.Hour)
		stalled.Done()
		time.Sleep(2 * maxCost)
		admit(t, l, "shop").Done()
	})
}

func TestCancelledCallReleasesItsPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLimiter()
		stalled := admit(t, l, "shop")
		stalled.Charge(900 * time.Millisecond)
		stalled.Done()
		time.Sleep(time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, err := l.Admit(ctx, "shop"); !problem.Is(err, problem.Timeout) {
			t.Errorf("got %v, want a timeout", err)
		}
		time.Sleep(2 * time.Minute)
		admit(t, l, "other").Done()
		if l.accounts["shop"] != nil {
			t.Errorf("the idle account remains: %+v", l.accounts["shop"])
		}
	})
}
