package plugins

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

// Config configures one plugin.
type Config struct {
	// Name must match the name that the plugin's driver reports.
	Name string
	// Path is the executable.
	Path string
	Args []string
	// Env is added to a minimal environment.
	Env []string
	// StateDir holds the record that lets a restarted agent reattach to the plugin process.
	StateDir string
	// SocketDir is the parent of the socket's directory; empty means the system's temporary
	// directory.
	SocketDir string
	// StartTimeout limits the handshake (default 10 s). CallTimeout limits short calls such as
	// Probe (default 30 s).
	StartTimeout, CallTimeout time.Duration
	// MinPause and MaxPause bound the backoff before a dead plugin is restarted (defaults 500 ms
	// and 1 min).
	MinPause, MaxPause time.Duration
	// Log receives the plugin's output and lifecycle events; nil discards them.
	Log *slog.Logger
}

// Plugin is an out-of-process driver, usable while Run is running. It has the methods of every
// capability, so use drivers.As or drivers.Has to find out which ones the driver supports. The
// others return an Unsupported error.
type Plugin struct {
	cfg Config
	log *slog.Logger

	mu      sync.Mutex
	up      chan struct{} // closed while link is set; replaced when link is cleared
	link    *link
	lastErr error // the reason why link is nil
	info    drivers.Info
	tasks   map[string]trackedTask // started or recovered through this Plugin
}

// trackedTask is a task that a restarted plugin must recover.
type trackedTask struct {
	task   *drivers.Task
	handle *drivers.Handle
}

// New returns a plugin without starting it.
func New(cfg Config) *Plugin {
	for d, fallback := range map[*time.Duration]time.Duration{
		&cfg.StartTimeout: 10 * time.Second, &cfg.CallTimeout: 30 * time.Second,
		&cfg.MinPause: 500 * time.Millisecond, &cfg.MaxPause: time.Minute,
	} {
		if *d == 0 {
			*d = fallback
		}
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	return &Plugin{
		cfg: cfg, log: cfg.Log.With("plugin", cfg.Name), up: make(chan struct{}), tasks: map[string]trackedTask{},
		info: drivers.Info{Name: cfg.Name}, lastErr: problem.New(problem.Unavailable, "", "plugin %s has not been started yet", cfg.Name),
	}
}

// Run keeps the plugin process running until ctx is cancelled. The process then stays alive,
// because its tasks may need it. Use End to terminate it.
func (p *Plugin) Run(ctx context.Context) error {
	backoff := p.cfg.MinPause
	for {
		started := time.Now()
		l, err := p.connect(ctx)
		if err == nil {
			if p.serve(ctx, l); ctx.Err() != nil {
				return nil
			}
			err = problem.New(problem.Unavailable, "", "plugin %s exited", p.cfg.Name)
		}
		if time.Since(started) > p.cfg.MaxPause {
			backoff = p.cfg.MinPause // the plugin ran long enough to reset the backoff
		}
		p.log.Warn("plugin is not running", "error", err, "retry_in", backoff)
		p.markDown(problem.New(problem.Unavailable, "", "%w; restarting in %s", err, backoff))
		select {
		case <-time.After(backoff):
		case <-ctx.Done():
			return nil
		}
		backoff = min(2*backoff, p.cfg.MaxPause)
	}
}

// serve accepts calls until the plugin exits or ctx is cancelled.
func (p *Plugin) serve(ctx context.Context, l *link) {
	defer l.conn.Close()
	if err := p.recoverTasks(ctx, l); err != nil {
		p.log.Warn("failed to recover some plugin tasks", "error", err)
	}
	p.mu.Lock()
	p.link, p.lastErr = l, nil
	close(p.up)
	p.mu.Unlock()
	select {
	case <-l.exited:
	case <-ctx.Done():
	}
	p.markDown(problem.New(problem.Unavailable, "", "plugin %s is not running", p.cfg.Name))
}

// markDown makes new calls fail with err.
func (p *Plugin) markDown(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.link != nil {
		p.link, p.up = nil, make(chan struct{})
	}
	p.lastErr = err
}

// recoverTasks passes the known tasks to a newly connected process.
func (p *Plugin) recoverTasks(ctx context.Context, l *link) error {
	p.mu.Lock()
	tasks := slices.Collect(maps.Values(p.tasks))
	p.mu.Unlock()
	var causes []*problem.Error
	for _, tracked := range tasks {
		limited, cancel := context.WithTimeout(ctx, p.cfg.CallTimeout)
		err := l.recover(limited, tracked.task, tracked.handle)
		cancel()
		if err != nil {
			causes = append(causes, problem.From(fmt.Errorf("task %s: %w", tracked.task.ID, err)))
		}
	}
	return problem.Join(problem.Unavailable, "some tasks were not recovered", causes)
}

// Ready blocks until the plugin accepts calls. If ctx is cancelled first, it returns the reason
// why the plugin is down.
func (p *Plugin) Ready(ctx context.Context) error {
	p.mu.Lock()
	up := p.up
	p.mu.Unlock()
	select {
	case <-up:
		return nil
	case <-ctx.Done():
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.lastErr != nil {
			return p.lastErr
		}
		return ctx.Err()
	}
}

// current returns the active connection.
func (p *Plugin) current() (*link, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.link == nil {
		return nil, p.lastErr
	}
	return p.link, nil
}

func (p *Plugin) trackTask(t *drivers.Task, h *drivers.Handle) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.tasks[t.ID] = trackedTask{task: t, handle: h}
}

func (p *Plugin) untrackTask(id string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.tasks, id)
}
