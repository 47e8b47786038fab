package ovn

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const (
	// maxLogBytes is the size at which a log is rotated. One previous file is kept.
	maxLogBytes = 10 << 20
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

// Restarts is the metric of unplanned restarts.
var Restarts = prometheus.NewCounterVec(prometheus.CounterOpts{
	Name: "berth_ovn_daemon_restarts_total", Help: "Restarts of an OVN or Open vSwitch daemon that had exited or hung.",
}, []string{"daemon"})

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
	h := s.daemons[d.Name]
	if h == nil {
		h = &history{responded: time.Now()}
		s.daemons[d.Name] = h
		Restarts.WithLabelValues(d.Name)
	}
	record, _ := os.ReadFile(d.file(".args"))
	pid := d.PID()
	rotateLog(ctx, d)
	switch {
	case pid != 0 && string(record) != d.identity(pid):
		s.Log.Info("restarting a daemon whose program or settings have changed", "daemon", d.Name)
		h.delay = 0
	case pid != 0 && !h.hung(ctx, d):
		return nil
	case time.Since(h.started) < h.delay:
		return h.reason(d)
	case len(record) > 0:
		s.Log.Warn("restarting a daemon that has exited or hung", "daemon", d.Name, "log", d.LogFile())
		Restarts.WithLabelValues(d.Name).Inc()
	}
	if pid != 0 {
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
	return errors.New(d.Name + " keeps exiting; see " + d.LogFile())
}

func (h *history) hung(ctx context.Context, d Daemon) bool {
	if time.Since(h.probed) < probeInterval {
		return false
	}
	if time.Since(h.probed) > hungAfter { // the supervisor itself was suspended
		h.responded = time.Now()
	}
	h.probed = time.Now()
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if _, err := d.Control(ctx, "version"); err == nil {
		h.responded = time.Now()
	}
	return time.Since(h.responded) > hungAfter
}

func rotateLog(ctx context.Context, d Daemon) {
	if info, err := os.Stat(d.LogFile()); err == nil && info.Size() > maxLogBytes && os.Rename(d.LogFile(), d.LogFile()+".1") == nil {
		_, _ = d.Control(ctx, "vlog/reopen") // a daemon that is not running opens a new file when it starts
	}
}
