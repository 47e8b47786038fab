package trust

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/security/pki"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// keepExpired is how long expired records are kept, so that errors can name the expiry.
	keepExpired = 30 * 24 * time.Hour
	// maxPruned bounds the records of each kind that one log entry deletes.
	maxPruned = 500
)

// CreateJoinToken implements berthv1.ClusterServiceServer.
func (s *Service) CreateJoinToken(ctx context.Context, req *berthv1.CreateJoinTokenRequest) (*berthv1.CreateJoinTokenResponse, error) {
	ca, err := s.currentCA(ctx)
	if err != nil {
		return nil, err
	}
	token, record, err := ca.NewJoinToken(cmp.Or(req.GetRole(), pki.RoleAgent), req.GetTtl().AsDuration(), s.addresses((*berthv1.Member).GetGrpcAddress))
	if err != nil {
		return nil, err
	}
	if record.SingleUse = req.GetSingleUse(); record.GetSingleUse() && token.Role != pki.RoleAgent {
		return nil, problem.New(problem.Invalid, "single_use", "only an agent token can be limited to one use")
	}
	view := s.Store.View()
	if req.GetNode() != "" {
		if token.Role != pki.RoleAgent {
			return nil, problem.New(problem.Invalid, "node", "a server token cannot be bound to a node")
		}
		if record.NodeId, err = findNode(view, req.GetNode()); err != nil {
			return nil, err
		}
	}
	change := prune(view)
	change.PutToken = record
	if err := s.commit(ctx, change); err != nil {
		return nil, err
	}
	return &berthv1.CreateJoinTokenResponse{Token: withoutHash(record), Secret: token.Encode()}, nil
}

// prune returns a change that deletes old tokens, and old certificates of nodes that are gone.
func prune(view *state.View) *berthv1.TrustChanged {
	change, cutoff := &berthv1.TrustChanged{}, time.Now().Add(-keepExpired)
	for t := range view.JoinTokens() {
		if t.GetExpireTime().AsTime().Before(cutoff) && len(change.DeleteTokens) < maxPruned {
			change.DeleteTokens = append(change.DeleteTokens, t.GetId())
		}
	}
	for c := range view.NodeCertificates() {
		// Revocations are kept: after a restore, the record may understate the certificate's lifetime.
		if !c.GetRevoked() && c.GetExpireTime().AsTime().Before(cutoff) && view.Node(c.GetNodeId()) == nil && len(change.DeleteCertificates) < maxPruned {
			change.DeleteCertificates = append(change.DeleteCertificates, c.GetNodeId())
		}
	}
	return change
}

func withoutHash(t *berthv1.JoinToken) *berthv1.JoinToken {
	t = proto.CloneOf(t)
	t.Hash = nil
	return t
}

// ListJoinTokens implements berthv1.ClusterServiceServer.
func (s *Service) ListJoinTokens(ctx context.Context, _ *berthv1.ListJoinTokensRequest) (*berthv1.ListJoinTokensResponse, error) {
	if _, err := s.currentCA(ctx); err != nil {
		return nil, err
	}
	resp := &berthv1.ListJoinTokensResponse{}
	for t := range s.Store.View().JoinTokens() {
		if t.GetExpireTime().AsTime().After(time.Now()) {
			resp.Tokens = append(resp.Tokens, withoutHash(t))
		}
	}
	return resp, nil
}

// DeleteJoinToken implements berthv1.ClusterServiceServer.
func (s *Service) DeleteJoinToken(ctx context.Context, req *berthv1.DeleteJoinTokenRequest) (*berthv1.DeleteJoinTokenResponse, error) {
	if _, err := s.currentCA(ctx); err != nil {
		return nil, err
	}
	if s.Store.View().JoinToken(req.GetId()) == nil {
		return nil, problem.New(problem.NotFound, "id", "join token not found").WithRemedy("use an ID from `berth cluster token list`")
	}
	return &berthv1.DeleteJoinTokenResponse{}, s.commit(ctx, &berthv1.TrustChanged{DeleteTokens: []string{req.GetId()}})
}
