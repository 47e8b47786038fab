package dispatch

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/times"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
)

// liveness is the leader's record of each node's last heartbeat and its server. It is not
// replicated, so a new leader starts with an empty one.
type liveness struct {
	mu    sync.Mutex
	nodes map[string]lastHeartbeat
	// registering counts the registrations in flight by node.
	registering map[string]int
	// oldest is a lower bound on the last heartbeat of every node that is not down.
	oldest time.Time
	// listening is the result of listeningSince as of lastSweep.
	listening, lastSweep time.Time
}

type lastHeartbeat struct {
	at       time.Time
	server   string // ID of the server with the session; empty if the session has ended
	instance string // identifies the agent process; empty if unknown
	// switches counts how often the reporting server changed since the last claim.
	switches int
}

// maxSwitches is how often a node's heartbeats may alternate between servers before the leader
// concludes that both hold a session for it. That happens if a cloned agent connects during an
// election. The count is odd, so the session that was reported second is the one that is closed.
const maxSwitches = 5

func newLiveness() *liveness {
	return &liveness{nodes: map[string]lastHeartbeat{}, registering: map[string]int{}}
}

// register keeps a node from timing out until done is called. The state shows a node as ready before its
// registration returns and records a heartbeat.
func (l *liveness) register(node string) (done func()) {
	add := func(n int) {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.registering[node] += n; l.registering[node] == 0 {
			delete(l.registering, node)
		}
	}
	add(1)
	return func() { add(-1) }
}

// touch records that a server has received heartbeats from nodes. It returns those that also have a
// session on another server.
func (l *liveness) touch(server string, at time.Time, nodes ...string) (duplicates []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, node := range nodes {
		h := l.nodes[node]
		h.at = times.Later(at, h.at)
		if h.server != "" && h.server != server {
			h.instance = ""
			h.switches++
		}
		if h.switches < maxSwitches {
			h.server = server
		} else {
			h.switches = 0
			duplicates = append(duplicates, node)
		}
		l.nodes[node] = h
	}
	return duplicates
}

// sessionClosed records that a node's session with that server has closed.
func (l *liveness) sessionClosed(server, node string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h, ok := l.nodes[node]; ok && h.server == server {
		l.nodes[node] = lastHeartbeat{at: h.at}
	}
}

func (l *liveness) get(node string) (lastHeartbeat, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h, ok := l.nodes[node]
	return h, ok
}

func (l *liveness) reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.nodes)
	l.oldest = time.Time{}
}

// noneExpired reports that no node can have timed out, based on the oldest heartbeat that the last full
// scan found.
func (l *liveness) noneExpired(now time.Time, ttl time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !now.After(l.oldest.Add(ttl))
}

// expired returns the nodes that have timed out and are not yet down. Nodes without a heartbeat since
// this leader started listening get a grace period, and restarting nodes get Timing.Restart. It also
// drops deleted nodes.
func (l *liveness) expired(view *state.View, now time.Time, ttl time.Duration, listening time.Time, timing Timing) (expired []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	tracked := 0
	l.oldest = now
	for node := range view.Nodes("") {
		h, ok := l.nodes[node.GetId()]
		if view.NodeCertificate(node.GetId()).GetUnconfirmed() { // its agent is refused, so its silence means nothing
			h, ok = lastHeartbeat{at: now.Add(timing.Grace)}, true
			l.nodes[node.GetId()] = h
		}
		if ok {
			tracked++
		}
		if h.at.Before(listening) {
			h.at = listening.Add(timing.Grace)
		}
		if node.GetStatus() == berthv1.Node_initializing {
			h.at = h.at.Add(max(0, timing.Restart-ttl))
		}
		if node.GetStatus() == berthv1.Node_down || node.GetStatus() == berthv1.Node_asleep || node.IsMachine() && view.Machine(node.GetId()) != nil { // machines send no heartbeats
			continue
		}
		if h.at.Before(l.oldest) {
			l.oldest = h.at
		}
		if now.After(h.at.Add(ttl)) && l.registering[node.GetId()] == 0 {
			expired = append(expired, node.GetId())
		}
	}
	if tracked < len(l.nodes) {
		maps.DeleteFunc(l.nodes, func(id string, h lastHeartbeat) bool { return view.Node(id) == nil && !h.at.After(now) }) // view lacks newer nodes
	}
	return expired
}

// Lead marks timed-out nodes as down while this server is the leader.
func (d *Dispatcher) Lead(ctx context.Context) error {
	d.liveness.reset()
	listening := time.Now()
	d.liveness.recordSweep(listening, listening)
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(delay.Aligned(d.cfg.Timing.Heartbeat / 2)):
			listening = d.ListeningSince()
			if err := d.sweep(ctx, listening); err != nil {
				d.log.Warn("cannot mark timed-out nodes as down", "error", err)
			}
			d.liveness.recordSweep(listening, time.Now())
		}
	}
}

// listeningSince returns since when the leader has been listening without interruption. A server
// that was frozen, as in a paused VM or a debugger, missed all heartbeats, so it grants the same
// grace period as a new leader.
func listeningSince(listening, lastSweep, now time.Time, ttl time.Duration) time.Time {
	if now.Sub(lastSweep) > ttl/2 {
		return now
	}
	return listening
}

// sweepBatch limits the nodes per entry, to stay well below fsm.MaxEntry.
const sweepBatch = 1000

// sweep marks timed-out nodes as down.
func (d *Dispatcher) sweep(ctx context.Context, listening time.Time) error {
	now, ttl := time.Now(), d.ttl()
	if d.liveness.noneExpired(now, ttl) {
		return nil
	}
	view := d.cfg.Store.View()
	var silent, stopped []string
	expired := d.liveness.expired(view, now, ttl, listening, d.cfg.Timing)
	if d.liveness.outageBegins(len(expired), now, ttl, d.heartbeatInterval()) {
		return nil
	}
	for _, id := range expired {
		if view.Node(id).GetStatus() == berthv1.Node_initializing {
			stopped = append(stopped, id)
		} else {
			silent = append(silent, id)
		}
	}
	if err := d.markDown(ctx, silent, "no heartbeat for", ttl); err != nil {
		return err
	}
	return d.markDown(ctx, stopped, "the agent stopped and did not restart within", max(ttl, d.cfg.Timing.Restart))
}

func (d *Dispatcher) markDown(ctx context.Context, nodes []string, cause string, limit time.Duration) error {
	reason := fmt.Sprintf("%s %s", cause, limit)
	for batch := range slices.Chunk(nodes, sweepBatch) {
		d.log.Warn("marking nodes as down", "nodes", len(batch), "first", batch[0], "limit", limit, "reason", reason)
		down := berthv1.Node_down
		err := controllers.Commit(ctx, d.cfg.Proposer.Propose, func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_NodesChanged{NodesChanged: &berthv1.NodesChanged{
				NodeIds: batch, Status: &down, Reason: reason,
			}}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// lastForward records which leader last received heartbeats, and up to when.
type lastForward struct {
	leader any
	at     time.Time
}

// forwardHeartbeats periodically forwards heartbeats to the leader, and redirects agents while there is no
// leader.
func (d *Dispatcher) forwardHeartbeats(ctx context.Context) error {
	var last lastForward
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(delay.Aligned(d.cfg.Timing.Heartbeat / 2)):
		}
		// With long heartbeat intervals, a few scans per interval are enough.
		if time.Since(last.at) >= time.Duration(d.period.Load())/8 {
			if err := d.forwardOnce(ctx, &last); err != nil && ctx.Err() == nil {
				d.log.Debug("cannot forward heartbeats to the leader", "error", err)
			}
		}
		if d.cfg.Cluster.LastContact() > d.cfg.Timing.Redirect {
			for _, s := range d.allSessions() {
				s.cancel(problem.New(problem.Unavailable, "", "%w", errLeaderless).WithRemedy("dial another server"))
			}
		}
	}
}

func (d *Dispatcher) forwardOnce(ctx context.Context, last *lastForward) error {
	ctx, cancel := context.WithTimeout(ctx, d.cfg.Timing.Heartbeat)
	defer cancel()
	req := &berthv1.TouchNodesRequest{ServerId: d.cfg.ServerID}
	period := d.heartbeatInterval()
	d.period.Store(int64(period))
	now, recent, ttl := time.Now(), period+d.cfg.Timing.Heartbeat/2, d.ttl()
	leader, since := d.leader(), now.Add(-recent)
	if leader == last.leader { // this leader already has the older heartbeats
		since = last.at
	}
	for _, s := range d.allSessions() {
		switch at := s.lastContact(); {
		case !at.Before(since):
			req.NodeIds = append(req.NodeIds, s.nodeID)
		case now.Sub(at) > ttl:
			s.end("the agent is silent")
		}
	}
	d.mu.Lock()
	closed := d.closed
	d.closed = map[string]struct{}{}
	d.mu.Unlock()
	for id := range closed {
		req.Gone = append(req.Gone, id)
	}
	if len(req.GetNodeIds())+len(req.GetGone()) == 0 && leader == last.leader {
		last.at = now
		return nil
	}
	resp, err := onLeader(ctx, d, req, d.TouchNodes, berthv1.InternalServiceClient.TouchNodes)
	if err != nil {
		*last = lastForward{}
		return err
	}
	*last = lastForward{leader, now}
	for _, id := range resp.GetUnknown() {
		if s := d.session(id); s != nil {
			s.end("the leader requires the node to register again")
		}
	}
	return nil
}

// leader returns a value that changes whenever the leader does.
func (d *Dispatcher) leader() any {
	if d.cfg.Cluster.IsLeader() {
		return d.cfg.ServerID
	}
	conn, _ := d.cfg.Cluster.LeaderConn() // nil if there is no leader
	return conn
}

// TouchNodes implements berthv1.InternalServiceServer.
func (d *Dispatcher) TouchNodes(_ context.Context, req *berthv1.TouchNodesRequest) (*berthv1.TouchNodesResponse, error) {
	if !d.cfg.Cluster.IsLeader() {
		return nil, problem.Wire(problem.New(problem.Unavailable, "", "this server is not the leader"))
	}
	resp := &berthv1.TouchNodesResponse{}
	for _, id := range req.GetGone() {
		d.liveness.sessionClosed(req.GetServerId(), id)
	}
	ready := make([]string, 0, len(req.GetNodeIds()))
	for i, node := range d.cfg.Store.NodesOf(req.GetNodeIds()) {
		if id := req.GetNodeIds()[i]; node.GetStatus() == berthv1.Node_ready {
			ready = append(ready, id)
		} else {
			resp.Unknown = append(resp.Unknown, id)
		}
	}
	resp.Unknown = append(resp.Unknown, d.liveness.touch(req.GetServerId(), time.Now(), ready...)...)
	return resp, nil
}

// LocateNode implements berthv1.InternalServiceServer. It returns a server ID.
func (d *Dispatcher) LocateNode(_ context.Context, req *berthv1.LocateNodeRequest) (*berthv1.LocateNodeResponse, error) {
	if !d.cfg.Cluster.IsLeader() {
		return nil, problem.Wire(problem.New(problem.Unavailable, "", "this server is not the leader"))
	}
	h, _ := d.liveness.get(req.GetNodeId())
	return &berthv1.LocateNodeResponse{ServerId: h.server}, nil
}
