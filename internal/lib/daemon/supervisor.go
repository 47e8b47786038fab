package daemon

import (
	"context"
	"errors"
	"log/slog"
	"time"
)

const (
	// A daemon that exits within stableAfter of its start is restarted with a delay, which doubles
	// from firstDelay to maxDelay.
	stableAfter = 10 * time.Second
	firstDelay  = 250 * time.Millisecond
	maxDelay    = 8 * time.Second
	// A daemon is probed every probeInterval, and restarted if it has not responded for hungAfter.
	// The main loops of OVN can be busy for a minute in a large deployment.
	probeInterval = 10 * time.Second
	probeTimeout  = 500 * time.Millisecond
	hungAfter     = 3 * time.Minute
)

// State is the state of a supervised daemon.
type State int

// The states.
const (
	Absent   State = iota // never started, or stopped on purpose
	Exited                // it should be running
	Outdated              // running with another program or other settings than the wanted ones
	Running
)

// Daemon describes a daemon to a Supervisor.
type Daemon struct {
	Name, LogFile string
	State         State
	Start         func(context.Context) error
	Stop          func() error
	// Probe returns an error if the daemon does not respond. It may be nil.
	Probe func(context.Context) error
	// OnFailure is called before the restart of a daemon that has exited or hung. It may be nil.
	OnFailure func()
}

// Supervisor keeps daemons running. It is not safe for concurrent use.
type Supervisor struct {
	Log     *slog.Logger
	daemons map[string]*history
}

type history struct {
	started, probed, responded time.Time
	delay                      time.Duration // between the last start and the next
	err                        error         // of the last start
}

// Ensure returns nil if the daemon is running as described. It starts or restarts the daemon if
// necessary, and rotates its log. Call it at short intervals.
func (s *Supervisor) Ensure(ctx context.Context, d Daemon) error {
	if s.daemons == nil {
		s.daemons = map[string]*history{}
	}
	h, level := s.daemons[d.Name], slog.LevelWarn
	if h == nil {
		level = slog.LevelInfo // after a reboot, every daemon has exited
		h = &history{responded: time.Now()}
		s.daemons[d.Name] = h
	}
	RotateLog(d.LogFile)
	switch {
	case d.State == Outdated:
		s.Log.Info("restarting a daemon whose program or settings have changed", "daemon", d.Name)
		h.delay = 0
	case d.State == Running && !h.hung(ctx, d):
		return nil
	case time.Since(h.started) < h.delay:
		return h.reason(d)
	case d.State != Absent:
		s.Log.Log(ctx, level, "restarting a daemon that has exited or hung", "daemon", d.Name, "log", d.LogFile)
		if d.OnFailure != nil {
			d.OnFailure()
		}
	}
	if d.State == Outdated || d.State == Running {
		if err := d.Stop(); err != nil {
			return err
		}
	}
	if time.Since(h.started) > h.delay+stableAfter {
		h.delay = 0
	}
	h.err = d.Start(ctx)
	h.started, h.responded, h.delay = time.Now(), time.Now(), min(max(2*h.delay, firstDelay), maxDelay)
	return h.err
}

// reason explains why a daemon waits for its next start. The error is not wrapped, so that a caller does
// not take it for a new failure.
func (h *history) reason(d Daemon) error {
	if h.err != nil {
		return errors.New(h.err.Error())
	}
	return errors.New(d.Name + " keeps exiting; see " + d.LogFile)
}

func (h *history) hung(ctx context.Context, d Daemon) bool {
	if d.Probe == nil || time.Since(h.probed) < probeInterval {
		return false
	}
	if time.Since(h.probed) > hungAfter { // the supervisor itself was suspended
		h.responded = time.Now()
	}
	h.probed = time.Now()
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if d.Probe(ctx) == nil {
		h.responded = time.Now()
	}
	return time.Since(h.responded) > hungAfter
}
