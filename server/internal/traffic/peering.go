package traffic

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/traffic/peering"
)

// peeringService connects the cluster to others.
type peeringService struct {
	berthv1.UnimplementedPeeringServiceServer
	a *service
}

// manager returns the manager of peerings.
func (s peeringService) manager() (*peering.Manager, error) {
	if s.a.Peering == nil {
		return nil, problem.New(problem.Unsupported, "", "this server does not support peering")
	}
	return s.a.Peering, nil
}

func (s peeringService) CreatePeeringToken(ctx context.Context, q *berthv1.CreatePeeringTokenRequest) (*berthv1.CreatePeeringTokenResponse, error) {
	m, err := s.manager()
	if err != nil {
		return nil, err
	}
	return m.CreateToken(ctx, q)
}

func (s peeringService) JoinPeering(ctx context.Context, q *berthv1.JoinPeeringRequest) (*berthv1.Peer, error) {
	m, err := s.manager()
	if err != nil {
		return nil, err
	}
	return m.Join(ctx, q)
}

func (s peeringService) ListPeers(context.Context, *berthv1.ListPeersRequest) (*berthv1.ListPeersResponse, error) {
	if s.a.Peering == nil {
		return &berthv1.ListPeersResponse{}, nil
	}
	return s.a.Peering.List(), nil
}

func (s peeringService) ListImports(ctx context.Context, q *berthv1.ListImportsRequest) (*berthv1.ListImportsResponse, error) {
	wanted := rpc.NamespaceOf(q)
	return &berthv1.ListImportsResponse{Imports: peering.Imports(s.a.Store.View(), func(namespace string) bool {
		return (wanted == rpc.AnyNamespace || wanted == namespace) && rpc.PermissionsOf(ctx).Allows(acl.Read, namespace)
	})}, nil
}
