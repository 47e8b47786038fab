package trust

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/internal/security/pki"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// recordTimeout limits how long a refused node's handshake waits for its record.
const recordTimeout = 2 * time.Second

// isUnrecorded reports whether a node has joined later than a restored state records. It may have joined after
// the snapshot, and then have been revoked. A lagging server also refuses a new node, whose agent retries.
func isUnrecorded(store *state.Store, p identity.Principal, record *berthv1.NodeCertificate) bool {
	return p.Kind == identity.Node && pki.JoinTime(p.Certificate).After(record.GetJoinTime().AsTime()) && len(store.View().Restores()) > 0
}

func errUnconfirmed(p identity.Principal) error {
	return problem.New(problem.Unauthenticated, "", "the certificate of node %q is disabled since the cluster was restored from a snapshot", p.Name).
		WithRemedy("run berth operator snapshot confirm node/%s", p.ID)
}

// RecordUnconfirmed lists a node that a restored state lacks among the unconfirmed credentials. It succeeds
// only on the leader, which the agent reaches by retrying.
func (s *Service) RecordUnconfirmed(p identity.Principal) {
	previous := s.Store.NodeCertificate(p.ID)
	if !isUnrecorded(s.Store, p, previous) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), recordTimeout)
	defer cancel()
	if err := s.commit(ctx, &berthv1.TrustChanged{PreviousCertificate: previous, PutCertificate: &berthv1.NodeCertificate{
		NodeId: p.ID, NodeName: p.Name, Unconfirmed: true,
		JoinTime: timestamppb.New(pki.JoinTime(p.Certificate)), ExpireTime: timestamppb.New(p.Certificate.NotAfter),
	}}); err != nil {
		s.Log.Debug("cannot record a node that joined after the restored snapshot", "node_id", p.ID, "error", err)
	}
}
