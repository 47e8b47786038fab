package agent

import (
	"context"
	"path/filepath"

	"github.com/berthd/berth/agent/internal/core/access"
	"github.com/berthd/berth/agent/internal/fleet/logexport"
	"github.com/berthd/berth/internal/lib/controller"
)

// exportLogs sends the tasks' output to the collector until ctx is cancelled.
func (a *Agent) exportLogs(ctx context.Context) {
	controller.Supervise(ctx, a.log, "log-export", func(ctx context.Context) error {
		return logexport.Run(ctx, logexport.Config{
			Collector: a.cfg.LogCollector, File: filepath.Join(a.cfg.DataDir, "log-export.json"), Log: a.log,
			Allocs: a.runner, Read: access.New(a.runner, access.Copies{}, a.log).ReadLines,
		})
	})
}
