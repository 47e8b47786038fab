package trust

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// upgradeGrace is how long after an upgrade to fsm.ConductorApprovalLevel the nodes that existed
	// before it are approved automatically. A running conductor calls every few seconds.
	upgradeGrace = time.Minute
	// requestRetention is how long a conductor is listed as waiting after its last call.
	requestRetention = time.Minute
	// maxZone bounds a zone that package metal has not validated yet.
	maxZone = 64
)

// conductorRequest is the last call of a conductor.
type conductorRequest struct {
	zone string
	at   time.Time
}

// AdmitConductor returns an error unless a node may act as a conductor. Without enforce, it
// approves the node, which therefore keeps working once the cluster enforces authentication. zone
// is empty if the call has none.
func (s *Service) AdmitConductor(ctx context.Context, nodeID, zone string, enforce bool) error {
	view := s.Store.View()
	node, approved := view.Node(nodeID), view.Conductor(nodeID) != nil
	repeated := false
	if node != nil && zone != "" {
		_, repeated = s.requests.Swap(nodeID, conductorRequest{zone[:min(len(zone), maxZone)], time.Now()})
	}
	upgrade := view.Conductors()
	switch {
	case approved || s.Cluster == nil:
		return nil
	case node == nil:
		return problem.New(problem.Unavailable, "node_id", "node %s is not registered yet", nodeID)
	case !enforce:
		return s.approve(ctx, nodeID, node.GetName(), identity.Anonymous.String())
	case node.GetCreateRevision() < upgrade.GetUpgradeRevision() && time.Since(upgrade.GetUpgradeTime().AsTime()) < upgradeGrace:
		return s.approve(ctx, nodeID, node.GetName(), "upgrade")
	}
	if !repeated {
		s.Log.Warn("a conductor is waiting for approval", "name", node.GetName(), "node_id", nodeID)
	}
	return problem.New(problem.Denied, "", "node %q is not approved as a conductor", node.GetName()).
		WithRemedy("as an admin, run `berth machine conductor approve %s`", nodeID)
}

func (s *Service) approve(ctx context.Context, nodeID, name, by string) error {
	return s.commit(ctx, &berthv1.TrustChanged{
		PutConductor: &berthv1.ConductorApproval{NodeId: nodeID, NodeName: name, ApproveTime: timestamppb.Now(), ApprovedBy: by},
	})
}

// WaitingConductors returns the conductors that called this server recently and are not approved.
func (s *Service) WaitingConductors() (waiting []*berthv1.ConductorApproval) {
	view := s.Store.View()
	for key, value := range s.requests.Range {
		id, request := key.(string), value.(conductorRequest)
		if node := view.Node(id); node == nil || time.Since(request.at) > requestRetention {
			s.requests.CompareAndDelete(key, value)
		} else if view.Conductor(id) == nil {
			waiting = append(waiting, &berthv1.ConductorApproval{NodeId: id, NodeName: node.GetName(), Zone: request.zone})
		}
	}
	return waiting
}

// ListConductors implements berthv1.ClusterServiceServer.
func (s *Service) ListConductors(context.Context, *berthv1.ListConductorsRequest) (*berthv1.ListConductorsResponse, error) {
	all := s.WaitingConductors()
	for _, c := range s.Store.View().Conductors().GetApproved() {
		c = proto.CloneOf(c)
		if request, ok := s.requests.Load(c.GetNodeId()); ok {
			c.Zone = request.(conductorRequest).zone
		}
		all = append(all, c)
	}
	slices.SortFunc(all, func(a, b *berthv1.ConductorApproval) int {
		return cmp.Or(cmp.Compare(a.GetNodeName(), b.GetNodeName()), cmp.Compare(a.GetNodeId(), b.GetNodeId()))
	})
	return &berthv1.ListConductorsResponse{Conductors: all}, nil
}

// ApproveConductor implements berthv1.ClusterServiceServer. The node need not be running.
func (s *Service) ApproveConductor(ctx context.Context, req *berthv1.ApproveConductorRequest) (*berthv1.ConductorApproval, error) {
	view := s.Store.View()
	id, err := findConductor(view, req.GetNode())
	if err != nil {
		return nil, err
	}
	if existing := view.Conductor(id); existing != nil {
		return existing, nil
	}
	certificate := view.NodeCertificate(id)
	if certificate.GetRevoked() {
		return nil, problem.New(problem.Conflict, "node", "the certificate of node %q was revoked", certificate.GetNodeName()).WithRemedy("join the node again first")
	}
	if err := s.approve(ctx, id, cmp.Or(view.Node(id).GetName(), certificate.GetNodeName()), identity.FromContext(ctx).String()); err != nil {
		return nil, err
	}
	return cmp.Or(s.Store.View().Conductor(id), &berthv1.ConductorApproval{NodeId: id}), nil
}

// RevokeConductor implements berthv1.ClusterServiceServer.
func (s *Service) RevokeConductor(ctx context.Context, req *berthv1.RevokeConductorRequest) (*berthv1.ConductorApproval, error) {
	view := s.Store.View()
	id, err := findConductor(view, req.GetNode())
	if err != nil {
		return nil, err
	}
	approval := view.Conductor(id)
	if approval == nil {
		return nil, problem.New(problem.NotFound, "node", "node %q is not an approved conductor", req.GetNode()).WithRemedy("see `berth machine conductor list`")
	}
	return &berthv1.ConductorApproval{NodeId: id, NodeName: approval.GetNodeName()}, s.commit(ctx, &berthv1.TrustChanged{DeleteConductor: id})
}

// findConductor is like findNode, and also accepts the ID of an approved node that is gone.
func findConductor(view *state.View, ref string) (string, error) {
	if view.Conductor(ref) != nil {
		return ref, nil
	}
	id, err := findNode(view, ref)
	if problem.Is(err, problem.NotFound) {
		err = problem.From(err).WithRemedy("see `berth machine conductor list` or `berth node list`")
	}
	return id, err
}
