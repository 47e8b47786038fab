package consensus_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/berthd/berth/server/internal/core/consensus"
)

// successor is a transport through which the test acts as the next leader. Like raft.NetworkTransport,
// and unlike the in-memory one, it passes heartbeats to the heartbeat handler.
type successor struct {
	raft.Transport
	requests    chan raft.RPC
	onHeartbeat func(raft.RPC)
	term        uint64
	last        position // of the server's log before the test's requests
}

type position struct{ index, term uint64 }

func (s *successor) Consumer() <-chan raft.RPC            { return s.requests }
func (s *successor) SetHeartbeatHandler(f func(raft.RPC)) { s.onHeartbeat = f }

func (s *successor) send(req raft.AppendEntriesRequest) bool {
	req.RPCHeader, req.Term = raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("b"), Addr: []byte("b:7462")}, s.term
	response := make(chan raft.RPCResponse, 1)
	if rpc := (raft.RPC{Command: &req, RespChan: response}); req.PrevLogEntry == 0 {
		s.onHeartbeat(rpc)
	} else {
		s.requests <- rpc
	}
	return (<-response).Response.(*raft.AppendEntriesResponse).Success
}

func (s *successor) heartbeat() bool { return s.send(raft.AppendEntriesRequest{}) }

// replicate sends the entries that follow s.last, and reports that many entries after s.last as committed.
func (s *successor) replicate(t *testing.T, committed uint64, lines ...string) {
	t.Helper()
	req := raft.AppendEntriesRequest{PrevLogEntry: s.last.index, PrevLogTerm: s.last.term, LeaderCommitIndex: s.last.index + committed}
	for i, line := range lines {
		req.Entries = append(req.Entries, &raft.Log{Index: s.last.index + 1 + uint64(i), Term: s.term, Data: []byte(line)})
	}
	if !s.send(req) {
		t.Errorf("entries %q were rejected", lines)
	}
}

// stallingLog takes ten seconds to store the entry "stall".
type stallingLog struct{ raft.LogStore }

func (l stallingLog) StoreLogs(logs []*raft.Log) error {
	if string(logs[0].Data) == "stall" {
		time.Sleep(10 * time.Second)
	}
	return l.LogStore.StoreLogs(logs)
}

// withSuccessor runs scenario against an idle leader, which must then have applied only the entry want.
func withSuccessor(t *testing.T, want string, scenario func(*testing.T, *server, *successor)) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		defer c.stopAll()
		next := &successor{Transport: c.net.Transport("a", "a:7462"), requests: make(chan raft.RPC)}
		c.start("a", 1, nil, func(conf *consensus.Config) { conf.Transport, conf.Stores.Log = next, stallingLog{conf.Stores.Log} })
		s := c.leader("a")
		synctest.Wait()
		next.term, next.last = s.Term()+1, position{s.Stats().LastIndex, s.Term()}
		scenario(t, s, next)
		synctest.Wait()
		if got := s.fsm.all(); !slices.Equal(got, []string{want}) {
			t.Errorf("applied %q, want only %q", got, want)
		}
	})
}

func TestDeposedLeaderDoesNotAppendInSuccessorsTerm(t *testing.T) {
	withSuccessor(t, "committed", func(t *testing.T, s *server, next *successor) {
		next.heartbeat()
		if _, err := s.Propose(t.Context(), []byte("stray")); err == nil {
			t.Error("the deposed leader accepted a proposal")
		}
		next.replicate(t, 1, "committed")
	})
}

func TestFollowerDoesNotCommitStaleSuffix(t *testing.T) {
	withSuccessor(t, "committed", func(t *testing.T, _ *server, next *successor) {
		next.replicate(t, 0, "stale")
		next.term++
		next.replicate(t, 1)
		next.replicate(t, 1, "committed")
	})
}

func TestHeartbeatsBypassSlowDiskAndPreventElections(t *testing.T) {
	withSuccessor(t, "stall", func(t *testing.T, _ *server, next *successor) {
		go next.replicate(t, 1, "stall")
		for range 200 { // during the stall, and as long after it
			time.Sleep(100 * time.Millisecond)
			began := time.Now()
			if ok := next.heartbeat(); !ok || time.Since(began) > 0 {
				t.Fatalf("heartbeat accepted: %v, after %v", ok, time.Since(began))
			}
		}
		if next.term--; next.heartbeat() {
			t.Error("a heartbeat of an earlier term was accepted")
		}
	})
}
