package condition

import (
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/atomicfile"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	stateFile = "conditions.json"
	// flushTimeout bounds the wait for a write of the state, which may hang.
	flushTimeout = 5 * time.Second
)

var errRebooted = errors.New("the check failed before the reboot, and has no result yet")

// savedState is the content of the state file.
type savedState struct {
	BootID string `json:"boot_id"`
	// Next is the sequence number of the first kernel message that has not been evaluated.
	Next  uint64               `json:"next"`
	Rules map[string]ruleState `json:"rules"`
	// Node is an encoded berthv1.Node with the conditions and crashes.
	Node []byte `json:"node"`
}

// state returns the content for the state file, or nil if the kernel log has not been read yet.
func (m *Monitor) state() []byte {
	if m.kernel.skipBacklog && m.kernel.unreadable == nil && len(m.kernel.rules) > 0 {
		return nil
	}
	s := savedState{BootID: m.bootID, Next: m.kernel.next, Rules: map[string]ruleState{}}
	for _, r := range m.kernel.rules {
		s.Rules[r.name] = r.ruleState
	}
	s.Node, _ = proto.Marshal(m.current.Load()) // all strings are valid UTF-8
	data, _ := json.Marshal(s)
	return data
}

// restore loads the state file. After a reboot, the crashes remain and failed checks are unknown.
func (m *Monitor) restore() {
	var s savedState
	var n berthv1.Node
	data, err := os.ReadFile(m.writer.path)
	if err == nil {
		err = errors.Join(json.Unmarshal(data, &s), proto.Unmarshal(s.Node, &n))
	}
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			m.cfg.Log.Warn("cannot load the saved node conditions; earlier kernel messages are ignored", "error", err)
		}
		m.kernel.skipBacklog = true
		return
	}
	if m.crashes = n.GetCrashes(); s.BootID != m.bootID {
		for _, d := range m.detectors {
			if n.Condition(d.name) != nil { // a slow check must not make the reboot look like a repair
				d.status, d.condition = unknown, cannotCheck(errRebooted).condition(d.name)
			}
		}
		return
	}
	m.kernel.next, m.kernel.skipBacklog = s.Next, s.Next == 0 && len(s.Rules) == 0
	for _, r := range m.kernel.rules {
		r.ruleState, r.condition = s.Rules[r.name], n.Condition(r.name)
	}
	for _, d := range m.detectors {
		if c := n.Condition(d.name); c != nil && !c.GetLatched() {
			d.status, d.condition = failed, c
		}
	}
}

// stateWriter writes the latest state in the background, with at most one write in flight.
type stateWriter struct {
	path string
	log  *slog.Logger

	mu      sync.Mutex
	data    []byte        // not yet written
	writing chan struct{} // closed when the writer exits; nil if there is none
	failing bool
}

func (w *stateWriter) set(data []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.data = data
}

// start starts writing unsaved data, and returns a channel that is closed afterwards, or nil.
func (w *stateWriter) start() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.writing == nil && w.data != nil {
		w.writing = make(chan struct{})
		go w.write()
	}
	return w.writing
}

func (w *stateWriter) write() {
	var err error
	w.mu.Lock()
	for w.data != nil && err == nil {
		data := w.data
		w.data = nil
		w.mu.Unlock()
		err = atomicfile.Write(w.path, data, 0o600, atomicfile.SyncFile)
		w.mu.Lock()
		if err != nil && w.data == nil {
			w.data = data // for the next round
		}
	}
	warn := err != nil && !w.failing
	close(w.writing)
	w.writing, w.failing = nil, err != nil
	w.mu.Unlock()
	if warn {
		w.log.Warn("cannot save the node conditions; retrying", "error", err)
	}
}

// flush waits until the data is written, the write has failed or flushTimeout has passed.
func (w *stateWriter) flush() {
	if done := w.start(); done != nil {
		select {
		case <-done:
		case <-time.After(flushTimeout):
		}
	}
}
