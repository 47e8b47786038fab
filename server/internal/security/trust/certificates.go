package trust

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/internal/security/pki"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const defaultCertificateTTL = 90 * 24 * time.Hour

// issue signs change.PutCertificate, and returns the certificate once the change is committed.
func (s *Service) issue(ctx context.Context, ca *pki.CA, change *berthv1.TrustChanged, csr []byte) (*berthv1.IssuedCertificate, error) {
	record := change.GetPutCertificate()
	record.Ca, record.ExpireTime = ca.Fingerprint(), timestamppb.New(time.Now().Add(cmp.Or(s.CertificateTTL, defaultCertificateTTL)))
	issued, err := ca.IssueNode(record, csr)
	if err != nil {
		return nil, err
	}
	if err := s.commit(ctx, change); err != nil {
		return nil, err
	}
	return issued, nil
}

// RenewCertificate implements berthv1.ClusterServiceServer.
func (s *Service) RenewCertificate(ctx context.Context, req *berthv1.RenewCertificateRequest) (*berthv1.IssuedCertificate, error) {
	ca, err := s.currentCA(ctx)
	if err != nil {
		return nil, err
	}
	p, view := identity.FromContext(ctx), s.Store.View()
	if p.Kind != identity.Node {
		return nil, problem.New(problem.Unauthenticated, "", "renewal requires a node certificate")
	}
	if !ca.TrustsIssuer(p.Certificate) {
		return nil, problem.New(problem.Unavailable, "", "the connection was authenticated by a retired CA").WithRemedy("reconnect")
	}
	previous := view.NodeCertificate(p.ID)
	if err := checkRevocation(p, previous); err != nil {
		return nil, err
	}
	record := &berthv1.NodeCertificate{NodeId: p.ID, NodeName: cmp.Or(view.Node(p.ID).GetName(), p.Name), JoinTime: timestamppb.New(pki.JoinTime(p.Certificate))}
	return s.issue(ctx, ca, &berthv1.TrustChanged{PutCertificate: record, PreviousCertificate: previous}, req.GetCsr())
}

// ListCertificates implements berthv1.ClusterServiceServer.
func (s *Service) ListCertificates(ctx context.Context, _ *berthv1.ListCertificatesRequest) (*berthv1.ListCertificatesResponse, error) {
	if _, err := s.currentCA(ctx); err != nil {
		return nil, err
	}
	return &berthv1.ListCertificatesResponse{Certificates: certificates(s.Store.View())}, nil
}

// certificates returns all certificate records, sorted by node name. It adds an empty record for
// each node that has no certificate.
func certificates(view *state.View) []*berthv1.NodeCertificate {
	all := slices.Collect(view.NodeCertificates())
	for node := range view.Nodes("") {
		if view.NodeCertificate(node.GetId()) == nil && view.Machine(node.GetId()) == nil {
			all = append(all, &berthv1.NodeCertificate{NodeId: node.GetId(), NodeName: node.GetName()})
		}
	}
	slices.SortStableFunc(all, func(a, b *berthv1.NodeCertificate) int { return cmp.Compare(a.GetNodeName(), b.GetNodeName()) })
	return all
}

// findNode resolves a name, an ID or an ID prefix. It also finds nodes that were removed.
func findNode(view *state.View, ref string) (string, error) {
	const minPrefix = 8
	var ids []string
	for _, c := range certificates(view) {
		id := c.GetNodeId()
		if id == ref {
			return id, nil
		}
		if c.GetNodeName() == ref || len(ref) >= minPrefix && strings.HasPrefix(id, ref) {
			ids = append(ids, id)
		}
	}
	switch len(ids) {
	case 0:
		return "", problem.New(problem.NotFound, "node", "node %q not found", ref).
			WithRemedy("see `berth cluster cert list`; a node that is not listed joins with an ordinary agent token")
	case 1:
		return ids[0], nil
	}
	return "", problem.New(problem.Invalid, "node", "%q matches several nodes: %s", ref, strings.Join(ids, ", ")).WithRemedy("use the full ID")
}

// RevokeCertificate implements berthv1.ClusterServiceServer.
func (s *Service) RevokeCertificate(ctx context.Context, req *berthv1.RevokeCertificateRequest) (*berthv1.NodeCertificate, error) {
	if _, err := s.currentCA(ctx); err != nil {
		return nil, err
	}
	view := s.Store.View()
	id, err := findNode(view, req.GetNode())
	if err != nil {
		return nil, err
	}
	if err := s.commit(ctx, &berthv1.TrustChanged{PutCertificate: &berthv1.NodeCertificate{NodeId: id, Revoked: true}}); err != nil {
		return nil, err
	}
	return s.Store.NodeCertificate(id), nil
}
