package plan

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/fleet/outage"
)

// silence is what the leader knows about unreachable nodes in addition to the replicated state. It
// is immutable, so that dry runs and metrics can read it concurrently with the loop.
type silence struct {
	// since is when the term began or a snapshot replaced the state.
	since time.Time
	// turns, silent and total describe the current or latest mass outage.
	turns         map[string]time.Time
	silent, total int
}

// outageMonitor tracks unreachable nodes, and paces the replacements of a mass outage.
type outageMonitor struct {
	log       *slog.Logger
	listening func() time.Time // may be nil
	pacer     outage.Pacer
	silence   atomic.Pointer[silence]
}

// reset discards all nodes and turns. No node counts as silent before since.
func (m *outageMonitor) reset(since time.Time) {
	m.pacer = outage.Pacer{}
	m.silence.Store(&silence{since: since})
}

func (m *outageMonitor) since() time.Time { return m.silence.Load().since }

// addSilence completes the reconciler's input. It is safe for concurrent use.
func (m *outageMonitor) addSilence(in *reconcile.Input) {
	s := m.silence.Load()
	if in.Listening = s.since; m.listening != nil {
		if since := m.listening(); since.After(s.since) {
			in.Listening = since
		}
	}
	if len(s.turns) > 0 {
		in.Turn = func(node string) reconcile.Turn {
			return reconcile.Turn{At: s.turns[node], Silent: s.silent, Total: s.total}
		}
	}
}

// pace updates the turns after nodes have gone down or returned. It returns the nodes whose jobs
// must be evaluated.
func (m *outageMonitor) pace(now time.Time) (released []string) {
	wasActive := m.pacer.Active()
	changed, released := m.pacer.Update(now)
	if !changed {
		return nil
	}
	silent, total := m.pacer.Size()
	m.silence.Store(&silence{since: m.since(), turns: m.pacer.Turns(), silent: silent, total: total})
	switch {
	case m.pacer.Active() && !wasActive:
		m.log.Warn("many nodes went silent at once; slowing down the replacement of their allocations", "silent", silent, "nodes", total)
	case !m.pacer.Active() && wasActive:
		m.log.Info("the mass outage has ended; allocations are replaced at the normal rate")
	}
	return released
}

// deferredNodes counts the nodes whose turn has not come. It is safe for concurrent use.
func (m *outageMonitor) deferredNodes(now time.Time) (n int64) {
	for _, turn := range m.silence.Load().turns {
		if turn.After(now) {
			n++
		}
	}
	return n
}
