package logexport

import (
	"context"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlplog/otlploghttp"
	"go.opentelemetry.io/otel/log"
	sdk "go.opentelemetry.io/otel/sdk/log"
	"go.opentelemetry.io/otel/trace"

	"github.com/berthd/berth/agent/internal/core/access"
	"github.com/berthd/berth/internal/lib/otlp"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// recordSize is roughly the size of a record without its text.
const recordSize = 256

// sender collects records and sends them synchronously. The SDK's batch processor would drop them
// while the collector is down.
type sender struct {
	exporter  sdk.Exporter
	transport http.RoundTripper
	log       *slog.Logger

	batch []sdk.Record
	size  int
	// status is the HTTP status of the last response, which the exporter's errors do not expose.
	status   int
	rejected bool
}

func newSender(ctx context.Context, c *otlp.Collector, logger *slog.Logger) (_ *sender, err error) {
	client := c.Client()
	s := &sender{transport: client.Transport, log: logger}
	client.Transport = s
	s.exporter, err = otlploghttp.New(ctx, otlploghttp.WithEndpointURL(c.URL("logs")), otlploghttp.WithHeaders(c.Headers), otlploghttp.WithHTTPClient(client),
		otlploghttp.WithCompression(otlploghttp.GzipCompression), otlploghttp.WithRetry(otlploghttp.RetryConfig{}))
	return s, err
}

// RoundTrip implements http.RoundTripper.
func (s *sender) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := s.transport.RoundTrip(r)
	if err == nil {
		s.status = response.StatusCode
	}
	return response, err
}

// add appends lines to the batch, and returns its size.
func (s *sender) add(ctx context.Context, a *berthv1.Alloc, task, stream string, lines []access.LogLine) int {
	source := otlp.Resource(a.GetJob(), append(otlp.Attributes(a), attribute.String("service.namespace", a.GetNamespace()), attribute.String("berth.task", task))...)
	logger := sdk.NewLoggerProvider(sdk.WithResource(source), sdk.WithProcessor(processor{s})).Logger("berth")
	ctx = trace.ContextWithSpanContext(ctx, trace.NewSpanContext(trace.SpanContextConfig{TraceID: otlp.TraceID(a)}))
	for _, line := range lines {
		var r log.Record
		r.SetTimestamp(line.Time)
		r.SetObservedTimestamp(time.Now())
		r.SetBody(attribute.StringValue(strings.ToValidUTF8(strings.TrimSuffix(string(line.Text), "\r"), "\uFFFD")))
		r.AddAttributes(attribute.String("log.iostream", stream))
		logger.Emit(ctx, r)
		s.size += len(line.Text) + recordSize
	}
	return s.size
}

// flush sends and empties the batch. It returns an error if the lines should be sent again.
func (s *sender) flush(ctx context.Context) error {
	batch := s.batch
	if s.batch, s.size, s.status = nil, 0, 0; len(batch) == 0 {
		return nil
	}
	err, result := s.exporter.Export(ctx, batch), "retried"
	switch {
	case err == nil:
		result, s.rejected = "sent", false
	// The collector refuses this data, or part of it. Sending it again would block all later lines.
	case s.status/100 == 2, s.status == http.StatusBadRequest, s.status == http.StatusRequestEntityTooLarge, s.status == http.StatusUnprocessableEntity:
		if !s.rejected {
			s.log.Warn("the collector rejected log records; dropping them", "error", err)
		}
		err, result, s.rejected = nil, "dropped", true
	}
	otlp.Items.WithLabelValues("logs", result).Add(float64(len(batch)))
	return err
}

// processor appends records to a sender's batch.
type processor struct{ s *sender }

func (p processor) OnEmit(_ context.Context, r *sdk.Record) error {
	p.s.batch = append(p.s.batch, r.Clone())
	return nil
}

func (processor) Enabled(context.Context, sdk.EnabledParameters) bool { return true }
func (processor) Shutdown(context.Context) error                      { return nil }
func (processor) ForceFlush(context.Context) error                    { return nil }
