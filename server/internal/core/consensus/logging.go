package consensus

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// raftLogger forwards hashicorp/raft's log to slog.
func raftLogger(l *slog.Logger) hclog.Logger { return filteredRaftLogger(l, nil) }

// filteredRaftLogger is like raftLogger, but also logs the records that expected accepts at Debug.
func filteredRaftLogger(l *slog.Logger, expected func(msg string, args []any) bool) hclog.Logger {
	i := hclog.NewInterceptLogger(&hclog.LoggerOptions{Name: "raft", Level: hclog.Off, Output: io.Discard})
	i.RegisterSink(&slogSink{l.With("from", "raft"), expected})
	return i
}

// slogSink forwards hclog records to slog.
type slogSink struct {
	to       *slog.Logger
	expected func(msg string, args []any) bool // may be nil
}

// unreachable lists the prefixes of errors that raft logs several times a second while a peer is
// down. Gossip logs the outage once instead.
var unreachable = []string{
	"failed to heartbeat", "failed to appendEntries", "failed to contact", "failed to pipeline",
	"failed to start pipeline", "failed to make requestVote", "failed to make pre-vote",
	"failed to make requestPreVote", "pipelining replication", "aborting pipeline",
}

// routine lists the prefixes of warnings that raft logs whenever servers start, elect a leader and
// catch up.
var routine = []string{
	"no known peers", "not part of stable configuration", "heartbeat timeout reached, not part of", "Election timeout reached",
	"rejecting vote request since we have", "rejecting pre-vote request since we have", "rejecting vote request since our",
	"rejecting pre-vote request since our", "duplicate requestVote", "failed to get previous log", "appendEntries rejected",
}

// isRoutine reports whether a record of raft needs no attention. An election needs it only if a leader
// was lost.
func isRoutine(msg string, args []any) bool {
	if leader := argument(args, "last-leader-id"); leader != nil {
		return fmt.Sprint(leader) == ""
	}
	if msg == "failed to install snapshot" || msg == "failed to send snapshot to" {
		err, _ := argument(args, "error").(error)
		var op *net.OpError
		if errors.As(err, &op) && op.Op == "dial" { // the peer is down
			return true
		}
	}
	has := func(prefix string) bool { return strings.HasPrefix(msg, prefix) }
	return slices.ContainsFunc(unreachable, has) || slices.ContainsFunc(routine, has)
}

// argument returns the value of a key in the arguments of a record, or nil.
func argument(args []any, key string) any {
	if i := slices.Index(args, any(key)); i >= 0 && i+1 < len(args) {
		return args[i+1]
	}
	return nil
}

// isExpected reports whether a record of raft is the normal result of a leadership transfer or a snapshot.
func (c *Consensus) isExpected(msg string, args []any) bool {
	switch {
	case strings.HasPrefix(msg, "peer has newer term"): // the successor has started its election
		at := c.transferred.Load()
		return at != nil && time.Since(*at) < c.conf.Timing.IO
	case msg == "failed to get log": // raft sends the snapshot that replaced the entry
		err, _ := argument(args, "error").(error)
		return errors.Is(err, raft.ErrLogNotFound) && c.inSnapshot(args)
	case msg == "skipping application of old log":
		return c.inSnapshot(args)
	}
	return false
}

// inSnapshot reports whether the newest snapshot covers the entry that a record is about.
func (c *Consensus) inSnapshot(args []any) bool {
	index, ok := argument(args, "index").(uint64)
	snapshots, err := c.stores.Snapshots.List()
	return ok && err == nil && len(snapshots) > 0 && index <= snapshots[0].Index
}

// Accept implements hclog.SinkAdapter. Raft's Info level becomes Debug, because this package logs
// the events that operators need.
func (s *slogSink) Accept(_ string, level hclog.Level, msg string, args ...any) {
	l := slog.LevelDebug
	switch level {
	case hclog.Warn:
		l = slog.LevelWarn
	case hclog.Error:
		l = slog.LevelError
	}
	if isRoutine(msg, args) || s.expected != nil && s.expected(msg, args) {
		l = slog.LevelDebug
	}
	// The caller retries until it has removed the server that this one replaces. A server that stops closes
	// its connections.
	for _, arg := range args {
		if err, ok := arg.(error); ok && (errors.Is(err, errOtherServer) || errors.Is(err, net.ErrClosed) || errors.Is(err, raft.ErrTransportShutdown)) {
			l = slog.LevelDebug
		}
	}
	s.to.Log(context.Background(), l, msg, args...)
}

// gossipLogger forwards memberlist's log to slog.
func gossipLogger(l *slog.Logger) *log.Logger {
	return log.New(&gossipWriter{to: l.With("from", "memberlist"), recent: map[string]period{}}, "", 0)
}

// gossipWriter parses lines such as "[WARN] memberlist: text".
type gossipWriter struct {
	to *slog.Logger

	mu     sync.Mutex
	recent map[string]period // by line
}

// staleGrace bounds how long gossip takes to declare an address dead after its server has stopped.
const staleGrace = 40 * time.Second

// period holds when a line was first and last logged.
type period struct{ first, last time.Time }

// isTransient reports whether an error may come from the record of a stopped server that is not yet declared
// dead. The server refuses state exchanges, and conflicts with that record if it restarts at another address.
// A real fault, such as two live servers with one ID, outlasts staleGrace, because the exchanges repeat it.
func (w *gossipWriter) isTransient(text string) bool {
	refused := strings.HasPrefix(text, "Push/Pull with") && strings.Contains(text, "failed: dial tcp")
	if !refused && !strings.HasPrefix(text, "Conflicting address") {
		return false
	}
	key, _, _ := strings.Cut(text, " Old state")
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.recent, func(_ string, p period) bool { return time.Since(p.last) > 2*staleGrace })
	p, known := w.recent[key]
	if p.last = time.Now(); !known {
		p.first = p.last
	}
	w.recent[key] = p
	return p.last.Sub(p.first) < staleGrace
}

// Write implements io.Writer; log.Logger calls it once a line.
func (w *gossipWriter) Write(line []byte) (int, error) {
	level, text := slog.LevelDebug, strings.TrimSpace(string(line))
	if tag, rest, ok := strings.Cut(text, "] "); ok {
		text = strings.TrimPrefix(rest, "memberlist: ")
		switch strings.TrimPrefix(tag, "[") {
		case "WARN":
			if !strings.HasPrefix(text, "Refuting a") { // a restarted server corrects what the others remember
				level = slog.LevelWarn
			}
		case "ERR", "ERROR":
			if w.isTransient(text) {
				level = slog.LevelInfo
			} else if !strings.HasSuffix(text, net.ErrClosed.Error()) { // a server that stops closes its sockets
				level = slog.LevelError
			}
		}
	}
	w.to.Log(context.Background(), level, text)
	return len(line), nil
}
