package server

import (
	"cmp"
	"path/filepath"

	"google.golang.org/grpc"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/consensus"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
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

// livePeers yields the other live servers of this peer set, with a connection to each.
func (c *cluster) livePeers(yield func(consensus.Member, grpc.ClientConnInterface) bool) {
	for _, m := range c.Consensus.Members() {
		if m.ID == c.ID() || m.GRPCAddress == "" || m.State != consensus.Alive || c.Foreign(m) {
			continue
		}
		if conn, err := c.peers.Conn(m.GRPCAddress); err == nil && !yield(m, conn) {
			return
		}
	}
}

// historyPeers returns the servers from which the history is copied, by name.
func (c *cluster) historyPeers() map[string]grpc.ClientConnInterface {
	conns := map[string]grpc.ClientConnInterface{}
	for m, conn := range c.livePeers {
		name := m.Name
		if name == "" || conns[name] != nil { // names need not be unique
			name = m.ID
		}
		conns[name] = conn
	}
	return conns
}

// usagePeers returns the servers from which the usage archive is copied.
func (c *cluster) usagePeers() (peers []telemetry.Peer) {
	leader, _ := c.Leader()
	for m, conn := range c.livePeers {
		peers = append(peers, telemetry.Peer{ID: m.ID, Leader: m.GRPCAddress == leader, Client: berthv1.NewUsagePeerServiceClient(conn)})
	}
	return peers
}
