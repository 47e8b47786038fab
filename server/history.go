package server

import (
	"cmp"
	"path/filepath"
	"slices"

	"github.com/berthd/berth/server/internal/core/consensus"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/history"
	"github.com/berthd/berth/server/internal/history/journal"
	"github.com/berthd/berth/server/internal/history/recorder"
)

// openHistory opens the history next to the log, and has it follow the state machine.
func (s *Server) openHistory(machine *fsm.FSM) {
	dir, log := s.cfg.Consensus.DataDir, s.log.With("part", "history")
	s.history = history.Config{Name: cmp.Or(s.cfg.Consensus.Name, s.ID()), Peers: s.cluster.livePeers, Dial: s.cluster.peers.Conn}
	if dir == "" || s.cfg.HistoryMaxSize < 0 {
		return
	}
	j := journal.Open(journal.Config{Path: filepath.Join(dir, "history.db"), Retention: s.cfg.HistoryRetention, MaxSize: s.cfg.HistoryMaxSize, Log: log})
	s.history.Journal, s.history.Recorder = j, recorder.New(j, log)
	machine.Observe(s.history.Recorder)
}

// livePeers returns the other live servers of this peer set.
func (c *cluster) livePeers() (peers []history.Peer) {
	leader, _ := c.Leader()
	for _, m := range c.Consensus.Members() {
		if m.ID == c.ID() || m.GRPCAddress == "" || m.State != consensus.Alive || c.Foreign(m) {
			continue
		}
		name := m.Name
		if name == "" || slices.ContainsFunc(peers, func(p history.Peer) bool { return p.Name == name }) { // names need not be unique
			name = m.ID
		}
		if conn, err := c.peers.Conn(m.GRPCAddress); err == nil {
			peers = append(peers, history.Peer{ID: m.ID, Name: name, Leader: m.GRPCAddress == leader, Conn: conn})
		}
	}
	return peers
}
