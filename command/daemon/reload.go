package daemon

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/berthd/berth/command/config"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	"github.com/berthd/berth/server"
)

// reload reopens the audit log, applies the reloadable settings and logs those that need a restart.
func (d *daemon) reload(ctx context.Context) {
	if d.audit != nil {
		if err := d.audit.Reopen(); err != nil {
			d.log.Error("cannot reopen the audit log", "error", err)
		}
	}
	next, err := d.opts.Load()
	if err != nil {
		d.log.Error("cannot reload the configuration", "error", problem.From(err).Error())
		var parseErrs *jobspec.Errors
		if errors.As(err, &parseErrs) {
			d.opts.PrintError(err)
		}
		return
	}
	// Keep the defaults that assemble filled in, so that they do not count as changes.
	next.Name, next.DataDir = cmp.Or(next.Name, d.cfg.Name), cmp.Or(next.DataDir, d.cfg.DataDir)
	var applied, restart []string
	for _, diff := range d.cfg.Differences(next) {
		switch diff.Path {
		case "log_level":
			setLevel(d.level, next.LogLevel)
			d.cfg.LogLevel = next.LogLevel
		case "server.join":
			if err := d.join(ctx, config.WithPort(next.Server.Join, config.PortGossip)); err != nil {
				d.log.Error("cannot join the configured servers", "error", problem.From(err).Error())
			}
			d.cfg.Server.Join = next.Server.Join
		case "agent.meta", "agent.taints":
			d.cfg.Agent.Meta, d.cfg.Agent.Taints = next.Agent.Meta, next.Agent.Taints
			if taints, err := config.ParseTaints(next.Agent.Taints); err == nil && d.reconfigure != nil { // validated by Load
				d.reconfigure(next.Agent.Meta, taints)
			}
		default:
			restart = append(restart, diff.Path)
			continue
		}
		applied = append(applied, diff.Path)
	}
	d.log.Info("configuration reloaded", "applied", strings.Join(applied, " "), "needs_restart", strings.Join(restart, " "))
}

// join makes the in-process server contact other servers.
func (d *daemon) join(ctx context.Context, addresses []string) error {
	s, ok := d.server.(*server.Server)
	if !ok || len(addresses) == 0 {
		return nil
	}
	return s.Join(ctx, addresses)
}
