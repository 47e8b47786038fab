// Package startup keeps a normal boot free of warnings. A host's services start in any order, so a
// daemon's first attempts to reach them may fail. Such a warning is logged as information, and again as
// a warning if its cause outlasts the start. Package daemon installs the handler.
package startup

import (
	"context"
	"log/slog"
	"time"
)

// Grace is how long after a daemon's start the services that it needs may still be starting.
const Grace = time.Minute

// While is an attribute value that marks a warning as normal during a start. It reports whether the
// warning's cause still exists, and is called from another goroutine.
type While func() bool

// LogValue returns an empty group, which handlers omit.
func (While) LogValue() slog.Value { return slog.GroupValue() }

// Since is an attribute value for a warning that is marked with While. It holds when a service began to
// start, if that was after the daemon's start. Grace then counts from that time.
type Since time.Time

// LogValue returns an empty group, which handlers omit.
func (Since) LogValue() slog.Value { return slog.GroupValue() }

// NewHandler returns a handler that passes records to next, and defers marked warnings until Grace has
// passed.
func NewHandler(next slog.Handler) slog.Handler { return handler{next, time.Now().Add(Grace)} }

type handler struct {
	slog.Handler
	end time.Time
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{h.Handler.WithAttrs(attrs), h.end}
}

func (h handler) WithGroup(name string) slog.Handler {
	return handler{h.Handler.WithGroup(name), h.end}
}

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	var persists While
	end := h.end
	if r.Level == slog.LevelWarn {
		r.Attrs(func(a slog.Attr) bool {
			switch v := a.Value.Any().(type) {
			case While:
				persists = v
			case Since:
				if later := time.Time(v).Add(Grace); later.After(end) {
					end = later
				}
			}
			return true
		})
	}
	if persists == nil || !time.Now().Before(end) {
		return h.Handler.Handle(ctx, r)
	}
	warning := r.Clone()
	time.AfterFunc(time.Until(end), func() {
		if warning.Time = time.Now(); persists() {
			_ = h.Handler.Handle(context.WithoutCancel(ctx), warning)
		}
	})
	if r.Level = slog.LevelInfo; !h.Enabled(ctx, r.Level) {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}
