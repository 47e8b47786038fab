package trust

import (
	"context"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/security/pki"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const maxNameLength = 253

// JoinCluster implements berthv1.ClusterServiceServer. The join token is the only credential.
func (s *Service) JoinCluster(ctx context.Context, req *berthv1.JoinClusterRequest) (*berthv1.JoinClusterResponse, error) {
	token, err := pki.ParseJoinToken(req.GetSecret())
	if err != nil {
		return nil, err
	}
	ca, err := s.currentCA(ctx)
	if err != nil {
		return nil, err
	}
	view := s.Store.View()
	stored := view.JoinToken(token.ID)
	if err := token.Check(stored); err != nil {
		return nil, err
	}
	if n := len(req.GetName()); n == 0 || n > maxNameLength {
		return nil, problem.New(problem.Invalid, "name", "the name must have 1 to %d bytes", maxNameLength)
	}
	resp := &berthv1.JoinClusterResponse{Region: s.Region}
	if stored.GetRole() == pki.RoleServer {
		resp.Keys, resp.Servers = s.Keys.Proto(), s.addresses((*berthv1.Member).GetGossipAddress)
		resp.AuthMode = s.authMode()
	} else {
		change, err := s.enrollment(view, stored, req)
		if err != nil {
			return nil, err
		}
		if resp.Certificate, err = s.issue(ctx, ca, change, req.GetCsr()); err != nil {
			return nil, err
		}
		resp.Servers = s.addresses((*berthv1.Member).GetGrpcAddress)
	}
	s.Log.Info("a host joined the cluster", "role", stored.GetRole(), "name", req.GetName(), "node_id", req.GetNodeId(), "join_token", token.ID)
	return resp, nil
}

// enrollment returns the change that records a joining node. An unbound token cannot claim the ID
// of an existing node, because its holder would receive that node's workloads and secrets.
func (s *Service) enrollment(view *state.View, token *berthv1.JoinToken, req *berthv1.JoinClusterRequest) (*berthv1.TrustChanged, error) {
	id := req.GetNodeId()
	previous := view.NodeCertificate(id)
	change := &berthv1.TrustChanged{
		PreviousCertificate: previous,
		PutCertificate:      &berthv1.NodeCertificate{NodeId: id, NodeName: req.GetName(), JoinTime: nextJoinTime(previous)},
	}
	switch bound := token.GetNodeId(); {
	case uuid.Validate(id) != nil:
		return nil, problem.New(problem.Invalid, "node_id", "the node ID is not a UUID")
	case bound == id:
		change.DeleteTokens = []string{token.GetId()}
	case bound != "":
		return nil, problem.New(problem.Denied, "", "the join token is bound to node %s, but this is node %s", bound, id).
			WithRemedy("run the command on that node, with its -data-dir")
	case previous != nil, (view.Node(id) != nil || view.Conductor(id) != nil) && s.authMode() == modeEnforce:
		return nil, problem.New(problem.Exists, "", "node %s has already joined the cluster", id).WithRemedy("%s", pki.RejoinRemedy(id))
	case token.GetSingleUse():
		change.SpendToken = token.GetId()
	}
	return change, nil
}

// nextJoinTime returns a time after the previous join, even if the leader's clock is behind.
func nextJoinTime(previous *berthv1.NodeCertificate) *timestamppb.Timestamp {
	return timestamppb.New(time.Unix(0, max(time.Now().UnixNano(), previous.GetJoinTime().AsTime().UnixNano()+1)))
}
