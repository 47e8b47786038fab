package controller

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/panics"
)

// maxRestartDelay limits the delay before a restart. A run that lasts longer resets the delay.
const maxRestartDelay = 10 * time.Second

// Supervise calls run, and restarts it with backoff whenever it fails or panics. It returns when run
// returns nil or ctx is cancelled. It is for loops that do not reconcile keys.
func Supervise(ctx context.Context, log *slog.Logger, name string, run func(context.Context) error) {
	restarts := restartsTotal.WithLabelValues(name)
	backoff := delay.Doubling(firstBackoff, maxRestartDelay)
	for ctx.Err() == nil {
		var err error
		start := time.Now()
		panicked := panics.Catch(log, panics.Controller, func() { err = run(ctx) }, "controller", name)
		if err = cmp.Or(panicked, err); err == nil || ctx.Err() != nil {
			return
		}
		restarts.Inc()
		log.Error("a controller stopped; restarting it", "controller", name, "error", err)
		if time.Since(start) > maxRestartDelay {
			backoff.Reset()
		}
		delay.Sleep(ctx, backoff.NextBackOff())
	}
}
