package metal

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/internal/security/pki"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/security/trust"
)

// machineTokenTTL is the lifetime of a machine's join token. It allows for writing an image and
// booting it, and is short because the token stays on the machine's disk.
const machineTokenTTL = 2 * time.Hour

// singleUseLevel is the feature level of JoinToken.single_use.
const singleUseLevel = 5

func (a *Service) machineJoinToken(ctx context.Context) (*berthv1.IssueMachineTokenResponse, error) {
	resp := &berthv1.IssueMachineTokenResponse{}
	for _, m := range a.Core.Members() {
		if m.GetState() == "alive" && m.GetGrpcAddress() != "" {
			resp.Servers = append(resp.Servers, m.GetGrpcAddress())
		}
	}
	if a.Store.View().Authority() == nil {
		return resp, nil
	}
	token, err := a.cluster.CreateJoinToken(ctx, &berthv1.CreateJoinTokenRequest{
		Role: pki.RoleAgent, Ttl: durationpb.New(machineTokenTTL), SingleUse: a.Store.View().FeatureLevel() >= singleUseLevel,
	})
	resp.Secret = token.GetSecret()
	return resp, err
}

// conductorService serves conductors, the agents that manage bare-metal machines.
type conductorService struct {
	berthv1.UnimplementedConductorServiceServer
	a *Service
}

// conductorGate is implemented by a Config.Cluster that keeps the approvals of conductors.
type conductorGate interface {
	AdmitConductor(ctx context.Context, nodeID, zone string, enforce bool) error
}

var _ conductorGate = (*trust.Service)(nil)

// admit returns an error if the caller's certificate names another node, or if the node is not
// approved as a conductor. zone is empty if the request has none.
func (s conductorService) admit(ctx context.Context, nodeID, zone string) error {
	if p := identity.FromContext(ctx); p.Kind == identity.Node && p.ID != nodeID {
		return problem.New(problem.Invalid, "node_id", "the certificate belongs to node %s, not to node %s", p.ID, nodeID)
	}
	if gate, ok := s.a.cluster.(conductorGate); ok {
		return gate.AdmitConductor(ctx, nodeID, zone, s.a.Core.AuthEnforced())
	}
	return nil
}

func (s conductorService) SyncMachines(ctx context.Context, q *berthv1.SyncMachinesRequest) (*berthv1.SyncMachinesResponse, error) {
	zone := cmp.Or(q.GetZone(), "default")
	if err := s.admit(ctx, q.GetNodeId(), zone); err != nil {
		return nil, err
	}
	resp, err := s.a.Controller.Sync(ctx, q)
	if err != nil {
		return nil, err
	}
	// The approval may have been withdrawn while the call was blocked.
	if err := s.admit(ctx, q.GetNodeId(), zone); err != nil {
		return nil, err
	}
	return resp, nil
}

func (s conductorService) ReportMachine(ctx context.Context, q *berthv1.ReportMachineRequest) (*berthv1.ReportMachineResponse, error) {
	if err := s.admit(ctx, q.GetNodeId(), ""); err != nil {
		return nil, err
	}
	return &berthv1.ReportMachineResponse{}, s.a.Controller.Report(ctx, q)
}

func (s conductorService) IssueMachineToken(ctx context.Context, q *berthv1.IssueMachineTokenRequest) (*berthv1.IssueMachineTokenResponse, error) {
	if err := s.admit(ctx, q.GetNodeId(), ""); err != nil {
		return nil, err
	}
	return s.a.Controller.IssueToken(ctx, q)
}
