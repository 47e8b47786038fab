package api

import (
	"cmp"
	"maps"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/api/internal/gateway"
)

const (
	// burstSeconds is how many seconds' worth of requests a token may send in one burst.
	burstSeconds = 5
)

// limiters holds a token bucket for each API token in recent use.
type limiters struct {
	mu      sync.Mutex
	buckets map[string]*rate.Limiter
	pruned  time.Time
}

// take charges one request to a token.
func (l *limiters) take(token *berthv1.Token, defaultLimit uint32) error {
	limit := cmp.Or(token.GetRateLimit(), defaultLimit)
	if limit == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.pruned) > time.Minute {
		l.pruned = time.Now()
		maps.DeleteFunc(l.buckets, func(_ string, b *rate.Limiter) bool { return b.Tokens() >= float64(b.Burst()) })
	}
	bucket := l.buckets[token.GetId()]
	if bucket == nil {
		if l.buckets == nil {
			l.buckets = map[string]*rate.Limiter{}
		}
		bucket = rate.NewLimiter(rate.Limit(limit), int(limit)*burstSeconds)
		l.buckets[token.GetId()] = bucket
	}
	if bucket.Allow() {
		return nil
	}
	return problem.New(problem.Exhausted, gateway.RateLimitField, "token %q exceeded its limit of %d requests per second", token.GetName(), limit).
		WithRemedy("retry in a second")
}

func isRateLimited(err error) bool {
	return problem.Is(err, problem.Exhausted) && problem.From(err).Field == gateway.RateLimitField
}
