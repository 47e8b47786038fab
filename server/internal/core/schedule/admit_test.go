package schedule

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestRefusedRunIsSkipped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog(t)
		l.register(tick("@every 10s"))
		r := New(l.store, l, slog.New(slog.DiscardHandler))
		r.Admit = func(_ context.Context, child *berthv1.Job) (*berthv1.Job, error) {
			if child.GetName() == "tick.20000101-000020" {
				return nil, errors.New("not signed")
			}
			return child, nil
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- r.Run(ctx) }()
		defer func() { cancel(); <-done }()
		sleepTo(t, "2000-01-01T00:00:35Z")
		l.wantRuns("tick", "20000101-000010, 20000101-000030")
		if got := l.store.View().Job("default", "tick").GetLastSkipped().GetReason(); got != "not signed" {
			t.Errorf("the run was skipped with the reason %q", got)
		}
	})
}
