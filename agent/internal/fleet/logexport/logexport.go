// Package logexport sends the output of a node's tasks to an OpenTelemetry collector.
//
// The log files are the queue. The position in each log advances, and is saved, only after the
// collector has answered, so an outage or a restart of the agent loses nothing that is still on disk.
package logexport

import (
	"context"
	"log/slog"
	"maps"
	"path"
	"strings"
	"time"

	"github.com/berthd/berth/agent/internal/core/access"
	"github.com/berthd/berth/agent/internal/core/runner"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/jsonfile"
	"github.com/berthd/berth/internal/lib/otlp"
)

const (
	interval      = time.Second
	retryInterval = 5 * time.Second
	// perLog is the number of bytes that one log may send before the others have their turn.
	perLog = 512 << 10
)

// Config holds the dependencies of Run.
type Config struct {
	Collector *otlp.Collector
	// File stores the positions.
	File   string
	Allocs *runner.Manager
	Read   func(alloc, task, stream string, from access.LogPosition, limit int) ([]access.LogLine, access.LogPosition, error)
	Log    *slog.Logger
}

type exporter struct {
	Config
	sender *sender
	// positions has keys of the form ALLOC/TASK/STREAM.
	positions map[string]access.LogPosition
}

// Run exports logs until ctx is cancelled.
func Run(ctx context.Context, cfg Config) error {
	s, err := newSender(ctx, cfg.Collector, cfg.Log)
	if err != nil {
		return err
	}
	e := &exporter{Config: cfg, sender: s}
	if jsonfile.Read(cfg.File, &e.positions) != nil || e.positions == nil {
		e.positions = map[string]access.LogPosition{}
	}
	for failing := false; ; {
		before := maps.Clone(e.positions)
		full, err := e.round(ctx)
		if !maps.Equal(before, e.positions) {
			_ = jsonfile.Write(cfg.File, e.positions, 0o600, atomicfile.SyncDir) // on a full disk, a restart repeats some lines
		}
		wait := interval
		if err != nil {
			if wait = retryInterval; !failing && ctx.Err() == nil {
				cfg.Log.Warn("cannot export logs; retrying", "error", err)
			}
		} else if full {
			wait = 0
		}
		failing = err != nil
		if delay.Sleep(ctx, wait) != nil {
			return nil
		}
	}
}

// round sends the new lines of every log once. full reports that some log may have many more.
func (e *exporter) round(ctx context.Context) (full bool, err error) {
	allocs, exists := e.Allocs.Allocs(), map[string]bool{}
	for _, a := range allocs {
		exists[a.GetId()] = true
	}
	maps.DeleteFunc(e.positions, func(key string, _ access.LogPosition) bool {
		alloc, _, _ := strings.Cut(key, "/")
		return !exists[alloc]
	})
	read := map[string]access.LogPosition{}
	flush := func() error {
		err := e.sender.flush(ctx)
		if err == nil {
			maps.Copy(e.positions, read)
		}
		return err
	}
	for _, a := range allocs {
		info, err := e.Allocs.Find(a.GetId())
		if err != nil {
			continue // garbage-collected since the listing
		}
		for _, task := range info.Tasks {
			for _, stream := range []string{"stdout", "stderr"} {
				key := path.Join(a.GetId(), task, stream)
				lines, next, _ := e.Read(a.GetId(), task, stream, e.positions[key], perLog) // the directory may not exist yet
				if len(lines) == 0 {
					continue
				}
				if read[key] = next; e.sender.add(ctx, a, task, stream, lines) < perLog/2 {
					continue
				}
				if err := flush(); err != nil {
					return false, err
				}
				full = true
			}
		}
	}
	return full, flush()
}
