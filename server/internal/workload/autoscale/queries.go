package autoscale

import (
	"context"
	"fmt"
	"strings"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
)

// Queries have their own controller, so that a slow source does not delay waking a group.

const (
	queryInterval = 10 * time.Second
	// queryLifetime is how long a result is current.
	queryLifetime = 3 * queryInterval
	queryWorkers  = 16
)

// queryResult is the latest result of a group's query.
type queryResult struct {
	source, query string
	at            time.Time
	value         float64
	err           error
}

// current returns the value of a target, or why it is unknown.
func (r queryResult) current(t *berthv1.ScalingTarget, now time.Time) (value *float64, missing string) {
	switch {
	case r.query != t.GetQuery() || r.source != t.SourceName() || now.Sub(r.at) > queryLifetime:
		return nil, "the query has no current result"
	case r.err != nil:
		return nil, clip(r.err)
	}
	return &r.value, ""
}

// clip returns an error's text in a form that fits in a log entry, whatever a source has sent.
func clip(err error) string { return fmt.Sprintf("%.300s", strings.ToValidUTF8(err.Error(), "?")) }

// runQuery refreshes the result of a group's prometheus target.
func (a *Autoscaler) runQuery(ctx context.Context, key telemetry.Group) (time.Duration, error) {
	view := a.cfg.Store.View()
	_, g := autoscaledGroup(view, key)
	t := g.GetScaling().Target(berthv1.MetricPrometheus)
	if t == nil {
		return 0, nil
	}
	r := queryResult{source: t.SourceName(), query: t.GetQuery()}
	source, err := SourceFor(view, key.Namespace, r.source)
	var credentials map[string]string
	if err == nil {
		credentials, err = a.credentials(view, source)
	}
	if err == nil {
		r.value, err = queryNumber(ctx, source.GetUrl(), credentials, r.query)
	}
	r.at, r.err = time.Now(), err
	a.mu.Lock()
	defer a.mu.Unlock()
	if tracked := a.groups[key]; tracked != nil {
		tracked.query = r
	}
	return queryInterval, nil
}
