package follow

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestResumeLogs(t *testing.T) {
	const notice = "stdout was interrupted; reconnecting"
	for name, tc := range map[string]struct {
		cursor       string
		kind         problem.Kind
		outage, took time.Duration
		want         string
	}{
		"the agent returns":      {"1", problem.Unavailable, time.Minute, time.Minute, "a" + notice + "b"},
		"the agent stays away":   {"1", problem.Timeout, time.Hour, resumeTimeout, "a" + notice},
		"the agent is older":     {"", problem.Unavailable, time.Minute, 0, "a"},
		"the allocation is gone": {"1", problem.NotFound, time.Minute, 0, "a"},
	} {
		synctest.Test(t, func(t *testing.T) {
			start, got := time.Now(), ""
			read := func(_ context.Context, req *berthv1.LogsRequest, each func(*berthv1.LogFrame) error) error {
				if req.GetCursor() == "" {
					_ = each(&berthv1.LogFrame{Data: []byte("a"), Cursor: tc.cursor})
				} else if time.Since(start) >= tc.outage {
					return each(&berthv1.LogFrame{Data: []byte("b"), Cursor: "2"})
				}
				return problem.New(tc.kind, "", "failed")
			}
			err := resumeLogs(t.Context(), read, &berthv1.LogsRequest{Follow: true, Stream: "stdout"}, func(f *berthv1.LogFrame) error {
				got += string(f.GetData()) + f.GetNotice()
				return nil
			})
			if got != tc.want || time.Since(start) != tc.took || (err == nil) != (tc.took == tc.outage) {
				t.Errorf("%s: %q after %s with error %v, want %q after %s", name, got, time.Since(start), err, tc.want, tc.took)
			}
		})
	}
}

// Repeating a request for a tail could skip output.
func TestResumeUnreachableLog(t *testing.T) {
	for fromStart, want := range map[bool]time.Duration{true: connectTimeout, false: 0} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			read := func(context.Context, *berthv1.LogsRequest, func(*berthv1.LogFrame) error) error {
				return problem.New(problem.Unavailable, "", "no session")
			}
			err := resumeLogs(t.Context(), read, &berthv1.LogsRequest{Follow: true, FromStart: fromStart}, func(*berthv1.LogFrame) error { return nil })
			if err == nil || time.Since(start) != want {
				t.Errorf("from the start %t: error %v after %s, want one after %s", fromStart, err, time.Since(start), want)
			}
		})
	}
}
