package consensus

import (
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// inbox is a transport that delivers every request, heartbeats included, to Raft's main goroutine.
//
// hashicorp/raft v1.8.0 handles heartbeats on the connection's goroutine, where they can change
// the term while the leader loop runs. A deposed leader then appends entries with its successor's
// term. Raft treats them as the successor's entries and never replaces them, so the replicas
// diverge. See https://github.com/hashicorp/raft/issues/695.
type inbox struct {
	*trackingTransport
	raft       atomic.Pointer[raft.Raft] // nil until Raft has started
	requests   chan raft.RPC
	heartbeats chan raft.RPC // already acknowledged; capacity 1
	closed     chan struct{}
	closeOnce  sync.Once
}

func newInbox(w *trackingTransport) *inbox {
	in := &inbox{trackingTransport: w, requests: make(chan raft.RPC), heartbeats: make(chan raft.RPC, 1), closed: make(chan struct{})}
	go in.forward(w.Consumer())
	return in
}

// Consumer implements raft.Transport.
func (in *inbox) Consumer() <-chan raft.RPC { return in.requests }

// SetHeartbeatHandler implements raft.Transport. It discards the library's handler.
func (in *inbox) SetHeartbeatHandler(func(raft.RPC)) {
	in.trackingTransport.SetHeartbeatHandler(in.heartbeat)
}

// Close implements raft.WithClose.
func (in *inbox) Close() error {
	in.closeOnce.Do(func() { close(in.closed) })
	return in.trackingTransport.Close()
}

// heartbeat acknowledges a heartbeat of the current term immediately, so that a follower's slow disk
// does not cost the leader its lease. It only reads Raft's state.
func (in *inbox) heartbeat(rpc raft.RPC) {
	req, ok := rpc.Command.(*raft.AppendEntriesRequest)
	r := in.raft.Load()
	if !ok || r == nil || r.State() != raft.Follower || r.CurrentTerm() != req.Term {
		in.deliver(rpc)
		return
	}
	select {
	case in.heartbeats <- raft.RPC{Command: req, RespChan: make(chan raft.RPCResponse, 1)}: // resets the election timer
	default:
	}
	rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax},
		Term: req.Term, LastLog: r.LastIndex(), Success: true}, nil)
}

func (in *inbox) forward(received <-chan raft.RPC) {
	for {
		select {
		case rpc := <-received:
			in.deliver(limitCommit(rpc))
		case rpc := <-in.heartbeats:
			in.deliver(rpc)
		case <-in.closed:
			return
		}
	}
}

func (in *inbox) deliver(rpc raft.RPC) {
	select {
	case in.requests <- rpc:
	case <-in.closed:
	}
}

// limitCommit caps a request's commit index at the last entry that the request verifies. hashicorp/raft
// caps it at the end of the follower's log, which may hold uncommitted entries of an earlier leader.
func limitCommit(rpc raft.RPC) raft.RPC {
	if req, ok := rpc.Command.(*raft.AppendEntriesRequest); ok {
		limited := *req
		limited.LeaderCommitIndex = min(req.LeaderCommitIndex, req.PrevLogEntry+uint64(len(req.Entries)))
		rpc.Command = &limited
	}
	return rpc
}
