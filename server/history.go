package server

import (
	"cmp"
	"path/filepath"

	"google.golang.org/grpc"

	"github.com/berthd/berth/server/consensus"
	"github.com/berthd/berth/server/fsm"
	"github.com/berthd/berth/server/internal/history"
	"github.com/berthd/berth/server/internal/history/journal"
	"github.com/berthd/berth/server/internal/history/recorder"
)

// openHistory opens the history next to the log, and has it follow the state machine.
func (s *Server) openHistory(machine *fsm.FSM) {
	dir, log := s.cfg.Consensus.DataDir, s.log.With("part", "history")
	if dir == "" || s.cfg.HistoryMaxSize < 0 {
		return
	}
	j := journal.Open(journal.Config{Path: filepath.Join(dir, "history.db"), Retention: s.cfg.HistoryRetention, MaxSize: s.cfg.HistoryMaxSize, Log: log})
	s.history = history.Config{
		Journal: j, Recorder: recorder.New(j, log), Name: cmp.Or(s.cfg.Consensus.Name, s.ID()), Peers: s.cluster.historyPeers, Dial: s.cluster.peers.Conn,
	}
	machine.Observe(s.history.Recorder)
}

// historyPeers returns connections to the other live servers, by name.
func (c *cluster) historyPeers() map[string]grpc.ClientConnInterface {
	conns := map[string]grpc.ClientConnInterface{}
	for _, m := range c.Consensus.Members() {
		if m.ID == c.ID() || m.GRPCAddress == "" || m.State != consensus.Alive || c.Foreign(m) {
			continue
		}
		name := m.Name
		if name == "" || conns[name] != nil { // names need not be unique
			name = m.ID
		}
		if conn, err := c.peers.Conn(m.GRPCAddress); err == nil {
			conns[name] = conn
		}
	}
	return conns
}
