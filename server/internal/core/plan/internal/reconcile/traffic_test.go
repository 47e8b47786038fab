package reconcile

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func trafficOf(w *world, o map[string]string) *berthv1.CanaryTraffic {
	if o["steps"] == "" {
		return nil
	}
	spec := &berthv1.CanaryTraffic{}
	for percent := range strings.SplitSeq(o["steps"], ",") {
		spec.Steps = append(spec.Steps, uint32(w.number(percent, 0)))
	}
	return spec
}

// serve adds requests of one canary or stable instance to Input.Requests.
func (s *scenario) serve(side string, o map[string]string) {
	id := s.allocs[slices.IndexFunc(s.allocs, func(a *berthv1.Alloc) bool { return a.Wanted() && !a.Terminal() && a.GetCanary() == (side == "canary") })].GetId()
	at, earlier := s.in.Now, s.in.Requests
	requests, errors, latency := s.number(o["requests"], 0), s.number(o["errors"], 0), s.duration(o["latency"])
	s.in.Requests = func(ids []string, since time.Time) (c *berthv1.RequestCounts) {
		if earlier != nil {
			c = earlier(ids, since)
		}
		if !slices.Contains(ids, id) || !at.After(since) {
			return c
		}
		sum := c.GetMeanLatency().AsDuration()*time.Duration(c.GetRequests()) + latency*time.Duration(requests)
		n := c.GetRequests() + requests
		return &berthv1.RequestCounts{Requests: n, Errors: c.GetErrors() + errors, MeanLatency: durationpb.New(sum / time.Duration(n))}
	}
}

// TestErrorDetection simulates steps at 10 percent that are compared after every 20 requests to the canaries.
func TestErrorDetection(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	failures := func(canaryRate, stableRate float64) (failed, passed int) {
		for range 500 {
			canary, stable := &berthv1.RequestCounts{}, &berthv1.RequestCounts{}
			for i := range 6000 {
				side, rate := stable, stableRate
				if i%10 == 0 {
					side, rate = canary, canaryRate
				}
				if side.Requests++; random.Float64() < rate {
					side.Errors++
				}
				if i%200 == 0 && compareTraffic(&berthv1.CanaryTraffic{}, canary, stable) == moreErrors {
					failed++
					break
				}
			}
			if compareTraffic(&berthv1.CanaryTraffic{}, canary, stable) == acceptable {
				passed++
			}
		}
		return failed, passed
	}
	for _, rate := range []float64{0.001, 0.02, 0.2} {
		if n, _ := failures(rate, rate); n > 5 {
			t.Errorf("%d of 500 equal versions with an error rate of %g failed", n, rate)
		}
	}
	// The others keep waiting for more requests.
	if failed, passed := failures(0.06, 0.01); failed < 450 || passed > 0 {
		t.Errorf("of 500 versions with six times the errors, %d failed and %d passed", failed, passed)
	}
}
