package tracing

import (
	"cmp"
	"context"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/lib/otlp"
	"github.com/berthd/berth/internal/lib/times"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// requestTime returns when an allocation was first wanted: at the submission of its job version, unless
// a later event asked for it. Any argument but a may be nil.
func requestTime(a *berthv1.Alloc, job *berthv1.Job, previous *berthv1.Alloc, eval *berthv1.Evaluation) time.Time {
	replacement := a.GetPreviousAlloc() != "" && (previous == nil || previous.GetJobVersion() == a.GetJobVersion())
	unbounded := job.GroupNamed(a.GetGroup()).Autoscaled() || job.GetType() == berthv1.Job_system || job.GetType() == berthv1.Job_sysbatch
	at := job.GetSubmitTime()
	if replacement || unbounded {
		at = eval.GetCreateTime()
	}
	if at == nil || at.AsTime().After(a.GetCreateTime().AsTime()) {
		at = a.GetCreateTime()
	}
	return at.AsTime()
}

// record emits the spans of an allocation that is no longer pending.
func record(ctx context.Context, tracer trace.Tracer, a *berthv1.Alloc, requested time.Time) {
	placed := a.GetCreateTime().AsTime()
	end := times.Later(placed, a.GetModifyTime().AsTime())
	// Tasks have the times of the agent's clock, which may differ from the servers'.
	within := func(t *timestamppb.Timestamp) time.Time {
		if t == nil || t.AsTime().After(end) {
			return end
		}
		return times.Later(placed, t.AsTime())
	}
	ctx, root := tracer.Start(context.WithValue(ctx, traceIDKey{}, otlp.TraceID(a)), "start allocation", trace.WithNewRoot(), trace.WithTimestamp(requested),
		trace.WithAttributes(otlp.Attributes(a)...), trace.WithAttributes(
			attribute.Int64("berth.job_version", int64(a.GetJobVersion())), attribute.Int64("berth.index", int64(a.GetIndex())),
			attribute.String("berth.evaluation", a.GetEvalId()), attribute.String("berth.status", a.GetStatus().String())))
	start := func(name string, at time.Time) trace.Span {
		_, span := tracer.Start(ctx, name, trace.WithTimestamp(at))
		return span
	}
	start("place", requested).End(trace.WithTimestamp(placed))
	delivered := end
	for _, t := range a.GetTasks() {
		if len(t.GetEvents()) == 0 {
			continue
		}
		received := within(t.GetEvents()[0].GetTime())
		if received.Before(delivered) {
			delivered = received
		}
		span := start("start task", received)
		span.SetAttributes(attribute.String("berth.task", t.GetTask()))
		for _, e := range t.GetEvents() {
			span.AddEvent(e.GetType(), trace.WithTimestamp(within(e.GetTime())), trace.WithAttributes(attribute.String("message", e.GetMessage())))
		}
		if t.GetFailed() {
			span.SetStatus(codes.Error, t.GetEvents()[len(t.GetEvents())-1].GetMessage())
		}
		span.End(trace.WithTimestamp(times.Later(received, within(t.GetStartTime()))))
	}
	start("deliver", placed).End(trace.WithTimestamp(delivered))
	if s := a.GetStatus(); s != berthv1.Alloc_running && s != berthv1.Alloc_complete {
		root.SetStatus(codes.Error, cmp.Or(a.GetStatusReason(), s.String()))
	}
	root.End(trace.WithTimestamp(end))
}
