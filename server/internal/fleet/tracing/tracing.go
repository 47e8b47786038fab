// Package tracing exports a trace for each allocation, from submission until it runs.
//
// The leader derives the spans from the times in the state once an allocation has started or
// failed, so that neither the scheduler nor the agents carry a trace context. Export is best effort.
package tracing

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"time"

	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/berthd/berth/internal/lib/otlp"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// maxQueued is the number of spans that wait for a slow collector. Further ones are dropped.
	maxQueued = 16384
	// flushTimeout is how long the end of a term waits for the collector.
	flushTimeout = time.Second
)

// Run exports traces until ctx is cancelled.
func Run(ctx context.Context, store *state.Store, c *otlp.Collector, log *slog.Logger) error {
	exporter, err := otlptracehttp.New(ctx, otlptracehttp.WithEndpointURL(c.URL("traces")), otlptracehttp.WithHeaders(c.Headers),
		otlptracehttp.WithHTTPClient(c.Client()), otlptracehttp.WithCompression(otlptracehttp.GzipCompression))
	if err != nil {
		return err
	}
	provider := sdk.NewTracerProvider(
		sdk.WithBatcher(&counted{SpanExporter: exporter, log: log}, sdk.WithMaxQueueSize(maxQueued), sdk.WithBatchTimeout(time.Second)),
		sdk.WithIDGenerator(allocIDs{}), sdk.WithResource(otlp.Resource("berth")),
	)
	tracer := provider.Tracer("berth")
	controllers.Feed[struct{}]{
		Store: store, Tables: []state.Table{state.TableAllocs}, All: func(*state.View, func(struct{})) {},
		Changed: func(change *state.Change, _ func(struct{})) {
			if before, after := change.Allocs(); before.Exists() && after.Exists() && before.Status() == berthv1.Alloc_pending && after.Status() != berthv1.Alloc_pending {
				a, view := after.Alloc(), store.View()
				record(ctx, tracer, a, requestTime(a, view.JobVersion(a.GetNamespace(), a.GetJob(), a.GetJobVersion()), view.Alloc(a.GetPreviousAlloc()), view.Evaluation(a.GetEvalId())))
			}
		},
	}.Run(ctx, nil)
	flush, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushTimeout)
	defer cancel()
	_ = provider.Shutdown(flush)
	return nil
}

// counted counts the results of exports, and logs the first failure of a series.
type counted struct {
	sdk.SpanExporter
	log     *slog.Logger
	failing bool
}

func (c *counted) ExportSpans(ctx context.Context, spans []sdk.ReadOnlySpan) error {
	err, result := c.SpanExporter.ExportSpans(ctx, spans), "sent"
	if err != nil {
		if result = "dropped"; !c.failing {
			c.log.Warn("cannot export traces; dropping them", "error", err)
		}
	}
	c.failing = err != nil
	otlp.Items.WithLabelValues("traces", result).Add(float64(len(spans)))
	return nil // the SDK would print every error to standard error
}

type traceIDKey struct{}

// allocIDs takes the ID of a new trace from the context.
type allocIDs struct{}

func (g allocIDs) NewIDs(ctx context.Context) (trace.TraceID, trace.SpanID) {
	id, _ := ctx.Value(traceIDKey{}).(trace.TraceID)
	return id, g.NewSpanID(ctx, id)
}

func (allocIDs) NewSpanID(context.Context, trace.TraceID) (id trace.SpanID) {
	for i := range id {
		id[i] = byte(1 + rand.N(255))
	}
	return id
}
