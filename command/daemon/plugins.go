package daemon

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/plugins"
	"github.com/berthd/berth/problem"
)

// pluginPrefix precedes the driver name in a plugin's file name.
const pluginPrefix = "berth-driver-"

// pluginStartTimeout bounds the wait for plugins at startup. A slower plugin is detected when the
// agent next fingerprints its drivers.
const pluginStartTimeout = 5 * time.Second

// loadPlugins creates a driver for each executable berth-driver-<name> in the plugin directory.
func (d *daemon) loadPlugins() ([]drivers.Driver, error) {
	dir := d.cfg.Agent.PluginDir
	if dir == "" {
		return nil, nil
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, problem.New(problem.Invalid, "agent.plugin_dir", "cannot read the plugin directory: %w", err)
	}
	var all []drivers.Driver
	for _, e := range entries {
		name, ok := strings.CutPrefix(e.Name(), pluginPrefix)
		info, err := os.Stat(filepath.Join(dir, e.Name()))
		if !ok || name == "" || err != nil || !info.Mode().IsRegular() || info.Mode()&0o111 == 0 {
			d.log.Warn("ignoring a file that is not an executable named "+pluginPrefix+"<name>", "file", filepath.Join(dir, e.Name()))
			continue
		}
		// A plugin named container replaces the built-in driver, because the plugin may predate
		// it.
		if builtin[name] != nil && name != "container" {
			return nil, problem.New(problem.Conflict, filepath.Join(dir, e.Name()), "the driver %s is built in", name).
				WithRemedy("rename the plugin's driver")
		}
		state := filepath.Join(d.cfg.DataDir, "agent", "plugins", name)
		if err := os.MkdirAll(state, 0o700); err != nil {
			return nil, problem.New(problem.Invalid, state, "cannot create the plugin's state directory: %w", ui.PathCause(err))
		}
		p := plugins.New(plugins.Config{Name: name, Path: filepath.Join(dir, e.Name()), StateDir: state, Log: d.log})
		d.plugins = append(d.plugins, p)
		all = append(all, p)
	}
	return all, nil
}

// startPlugins runs the plugins until stop is called, and returns when they are ready or time out.
// Plugin processes outlive the daemon along with their tasks, except in development mode.
func (d *daemon) startPlugins(ctx context.Context) (stop func()) {
	runCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var wg sync.WaitGroup
	for _, p := range d.plugins {
		wg.Go(func() { _ = p.Run(runCtx) })
	}
	readyCtx, cancelReady := context.WithTimeout(ctx, pluginStartTimeout)
	defer cancelReady()
	for _, p := range d.plugins {
		if err := p.Ready(readyCtx); err != nil {
			d.log.Warn("plugin is not ready yet", "error", problem.From(err).Error())
		}
	}
	return func() {
		cancel()
		wg.Wait()
		if !d.opts.Dev {
			return
		}
		for _, p := range d.plugins {
			if err := p.End(); err != nil {
				d.log.Error("cannot stop a plugin", "error", err)
			}
		}
	}
}
