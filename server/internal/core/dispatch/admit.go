package dispatch

import (
	"context"
	"errors"
	"time"

	"github.com/berthd/berth/internal/lib/times"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A node has one agent, and an agent closes its session before it dials again. If the node's
// current session still answers a probe, a second hello therefore comes from a clone. The session
// of an agent that crashed or rebooted cannot answer, so the restarted agent is always admitted.

// maxClaims bounds how often one admission retries when competing agents replace the holder.
const maxClaims = 3

// probeOrder has no effect, and every agent version answers it.
var probeOrder = &berthv1.StreamOrder{Order: &berthv1.StreamOrder_StatFile{StatFile: &berthv1.StatFileRequest{}}}

// probeTimeout returns the timeout of a probe. It is short enough that the node stays ready during
// the probe, and that the new agent receives its Welcome within the 10 s that agents wait.
func (d *Dispatcher) probeTimeout() time.Duration { return min(d.cfg.Timing.TTL/2, 3*time.Second) }

// admit registers the node and attaches the session, unless another agent runs the node.
func (d *Dispatcher) admit(ctx context.Context, s *session, hello *berthv1.Hello) error {
	unlock, err := d.lockAdmission(ctx, s.nodeID)
	if err != nil {
		return err
	}
	defer unlock()
	leaderRevision, err := d.claim(ctx, hello)
	if err != nil {
		return err
	}
	if err := s.resumeAt(ctx, hello.GetRevision(), leaderRevision); err != nil {
		return err
	}
	if err := s.register(ctx, hello.GetNode()); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	s.markSeen()
	d.attach(s)
	return nil
}

// lockAdmission serializes a node's admissions on this server.
func (d *Dispatcher) lockAdmission(ctx context.Context, nodeID string) (unlock func(), err error) {
	done := make(chan struct{})
	for {
		if _, busy := d.admitting.LoadOrStore(nodeID, done); !busy {
			break
		}
		if err := d.awaitAdmission(ctx, nodeID); err != nil {
			return nil, err
		}
	}
	return func() {
		d.mu.Lock()
		if d.sessions[nodeID] == nil { // release the claim
			d.closed[nodeID] = struct{}{}
		}
		d.mu.Unlock()
		d.admitting.Delete(nodeID)
		close(done)
	}, nil
}

// awaitAdmission waits for the node's admission that is in progress, if any.
func (d *Dispatcher) awaitAdmission(ctx context.Context, nodeID string) error {
	if done, busy := d.admitting.Load(nodeID); busy {
		select {
		case <-done.(chan struct{}):
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// claim reserves the node for the agent and returns the leader's revision. If the leader is
// unreachable, the revision is 0 and only local sessions are checked.
func (d *Dispatcher) claim(ctx context.Context, hello *berthv1.Hello) (uint64, error) {
	req := &berthv1.ClaimNodeRequest{
		NodeId: hello.GetNode().GetId(), Revision: hello.GetRevision(),
		Claimant: &berthv1.NodeHolder{ServerId: d.cfg.ServerID, InstanceId: hello.GetInstanceId()},
	}
	for attempt := range maxClaims {
		limited, cancel := context.WithTimeout(ctx, d.probeTimeout())
		resp, err := onLeader(limited, d, req, d.ClaimNode, berthv1.InternalServiceClient.ClaimNode)
		cancel()
		if err != nil {
			d.log.Debug("cannot claim the node at the leader", "node_id", req.GetNodeId(), "error", err)
		}
		holder := resp.GetHolder()
		if attempt == 0 && d.answersLocally(ctx, hello) || d.answersRemotely(ctx, holder.GetServerId(), req.GetNodeId()) {
			return 0, d.refuseClone(hello.GetNode())
		}
		if holder == nil {
			return resp.GetRevision(), nil
		}
		req.Replaces = holder
	}
	return 0, problem.New(problem.Unavailable, "", "several agents are connecting as node %s", req.GetNodeId()).WithRemedy("dial again")
}

// answersLocally reports whether another agent has a live session for the node on this server.
func (d *Dispatcher) answersLocally(ctx context.Context, hello *berthv1.Hello) bool {
	s := d.session(hello.GetNode().GetId())
	if s == nil || s.instanceID != "" && s.instanceID == hello.GetInstanceId() {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, d.probeTimeout())
	defer cancel()
	stream, err := d.openLocal(ctx, s, probeOrder)
	return err == nil && stream.Close() == nil
}

// answersRemotely reports whether the node has a live session on another server.
func (d *Dispatcher) answersRemotely(ctx context.Context, serverID, nodeID string) bool {
	if serverID == "" || serverID == d.cfg.ServerID {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, d.probeTimeout())
	defer cancel()
	stream, err := d.openVia(ctx, serverID, nodeID, probeOrder)
	if err != nil {
		return false
	}
	_, err = stream.Recv()
	return errors.Join(err, stream.Close()) == nil
}

// refuseClone returns the error for a cloned agent. An agent exits when it receives an error of
// kind Exists.
func (d *Dispatcher) refuseClone(clone *berthv1.Node) error {
	running := d.cfg.Store.NodesOf([]string{clone.GetId()})[0]
	d.log.Warn("refused an agent with a duplicate node id", "node_id", clone.GetId(), "name", clone.GetName(), "address", clone.GetAddress())
	other := "another running agent"
	if running != nil {
		other += " (" + running.GetName() + " at " + running.GetAddress() + ")"
	}
	return problem.New(problem.Exists, "", "node id %s is already in use by %s: the data directory was cloned", clone.GetId(), other).
		WithRemedy("start the clone with an empty data directory, or stop the other agent first")
}

// ClaimNode implements berthv1.InternalServiceServer.
func (d *Dispatcher) ClaimNode(ctx context.Context, req *berthv1.ClaimNodeRequest) (*berthv1.ClaimNodeResponse, error) {
	if !d.cfg.Cluster.IsLeader() {
		return nil, problem.Wire(problem.New(problem.Unavailable, "", "this server is not the leader"))
	}
	if raft, ok := d.cfg.Cluster.(barrier); ok && req.GetRevision() > d.cfg.Store.Revision() {
		// Either the cluster was restored or this leader is stale. A barrier succeeds only in the
		// first case.
		if err := raft.Barrier(ctx); err != nil {
			return nil, problem.Wire(err)
		}
	}
	return &berthv1.ClaimNodeResponse{Holder: d.liveness.claim(req, time.Now()), Revision: d.cfg.Store.Revision()}, nil
}

// claim makes the claimant the node's holder, or returns the holder that must be probed first.
func (l *liveness) claim(req *berthv1.ClaimNodeRequest, now time.Time) *berthv1.NodeHolder {
	l.mu.Lock()
	defer l.mu.Unlock()
	id, claimant := req.GetNodeId(), req.GetClaimant()
	h := l.nodes[id]
	reconnects := h.instance != "" && h.instance == claimant.GetInstanceId()
	probed := h.server == req.GetReplaces().GetServerId() && h.instance == req.GetReplaces().GetInstanceId()
	if h.server == "" || reconnects || probed {
		l.nodes[id] = lastHeartbeat{at: h.at, server: claimant.GetServerId(), instance: claimant.GetInstanceId()}
		return nil
	}
	h.at = times.Later(h.at, now) // keep the node ready during the probe
	l.nodes[id] = h
	return &berthv1.NodeHolder{ServerId: h.server, InstanceId: h.instance}
}
