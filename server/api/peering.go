package api

import (
	"context"

	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/traffic/peering"
)

// peeringService connects the cluster to others.
type peeringService struct {
	berthv1.UnimplementedPeeringServiceServer
	a *API
}

// manager returns the manager of peerings, if every server supports them.
func (s peeringService) manager() (*peering.Manager, error) {
	if s.a.peering == nil {
		return nil, problem.New(problem.Unsupported, "", "this server does not support peering")
	}
	if s.a.features == nil {
		return s.a.peering, nil
	}
	return s.a.peering, s.a.features(berthv1.Requirement{Level: resource.Peering.Since, Feature: "peering"})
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
	if s.a.peering == nil {
		return &berthv1.ListPeersResponse{}, nil
	}
	return s.a.peering.List(), nil
}

func (s peeringService) ListImports(ctx context.Context, q *berthv1.ListImportsRequest) (*berthv1.ListImportsResponse, error) {
	wanted := namespaceOf(q)
	return &berthv1.ListImportsResponse{Imports: peering.Imports(s.a.store.View(), func(namespace string) bool {
		return (wanted == anyNamespace || wanted == namespace) && permissionsOf(ctx).Allows(acl.Read, namespace)
	})}, nil
}

// ClusterHealth summarizes the cluster for its peers.
func (a *API) ClusterHealth() *berthv1.ClusterHealth {
	fleet := a.usage.Report(a.store.View()).Fleet
	h := &berthv1.ClusterHealth{
		Version: a.version.GetVersion(), Capacity: fleet.GetCapacity(), Allocated: fleet.GetAllocated(), ReadyNodes: fleet.GetNodes()[berthv1.Node_ready.String()],
	}
	for _, n := range fleet.GetNodes() {
		h.Nodes += n
	}
	for _, m := range a.gossip.Members() {
		if m.GetState() != "left" {
			h.Servers++
		}
		if m.GetState() == "alive" {
			h.AliveServers++
		}
	}
	return h
}
