package tracing

import (
	"testing"
	"time"

	"go.opentelemetry.io/otel/codes"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func at(seconds int64) *timestamppb.Timestamp { return timestamppb.New(time.Unix(seconds, 0)) }

func TestRequestTime(t *testing.T) {
	eval := &berthv1.Evaluation{CreateTime: at(90)}
	for name, tc := range map[string]struct {
		job      *berthv1.Job
		previous *berthv1.Alloc
		want     int64
	}{
		"new":         {job: &berthv1.Job{SubmitTime: at(10)}, want: 10},
		"update":      {job: &berthv1.Job{SubmitTime: at(10)}, previous: &berthv1.Alloc{Id: "p", JobVersion: 1}, want: 10},
		"replacement": {job: &berthv1.Job{SubmitTime: at(10)}, previous: &berthv1.Alloc{Id: "p", JobVersion: 2}, want: 90},
		"system":      {job: &berthv1.Job{SubmitTime: at(10), Type: berthv1.Job_system}, want: 90},
		"purged":      {want: 100},
	} {
		a := &berthv1.Alloc{JobVersion: 2, CreateTime: at(100), PreviousAlloc: tc.previous.GetId()}
		if got := requestTime(a, tc.job, tc.previous, eval).Unix(); got != tc.want {
			t.Errorf("%s: %d, want %d", name, got, tc.want)
		}
	}
}

func TestSpansNestDespiteClockSkew(t *testing.T) {
	for _, skew := range []int64{-1000, 0, 1000} {
		spans := tracetest.NewSpanRecorder()
		a := &berthv1.Alloc{
			Id: "0fe20ebc-7168-41f4-9f13-14d4d8cdb1ba", Status: berthv1.Alloc_failed, CreateTime: at(100), ModifyTime: at(110),
			Tasks: []*berthv1.TaskState{{Task: "t", Failed: true, Events: []*berthv1.TaskEvent{{Type: "received", Time: at(101 + skew)}, {Message: "no image", Time: at(105 + skew)}}}},
		}
		record(t.Context(), sdk.NewTracerProvider(sdk.WithSpanProcessor(spans), sdk.WithIDGenerator(allocIDs{})).Tracer(""), a, at(10).AsTime())
		all := spans.Ended()
		if len(all) != 4 || all[1].Status().Description != "no image" || all[3].Status().Code != codes.Error {
			t.Fatalf("spans: %v", all)
		}
		for _, s := range all {
			if from, to := s.StartTime().Unix(), s.EndTime().Unix(); from < 10 || to < from || to > 110 || s.SpanContext().TraceID().String() != "0fe20ebc716841f49f1314d4d8cdb1ba" {
				t.Errorf("skew %d: %s from %d to %d in trace %s", skew, s.Name(), from, to, s.SpanContext().TraceID())
			}
		}
	}
}
