package fsm

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *applier) changeTrust(cmd *berthv1.TrustChanged) error {
	if id := cmd.GetSpendToken(); id != "" && a.JoinToken(id) == nil {
		return problem.New(problem.Denied, "", "the join token has already been used").WithRemedy("create another with berth cluster token create")
	}
	switch c := cmd.GetPutCertificate(); {
	case c == nil:
	case c.GetRevoked(): // unconditional, so that a node cannot evade revocation by renewing its certificate
		a.revokeCertificate(c.GetNodeId())
	case !proto.Equal(a.NodeCertificate(c.GetNodeId()), cmd.GetPreviousCertificate()):
		return problem.New(problem.Conflict, "", "the certificate of node %s was changed concurrently", c.GetNodeId()).WithRemedy("try again")
	default:
		a.PutNodeCertificate(c)
	}
	if cmd.GetAuthority() != nil {
		a.PutAuthority(cmd.GetAuthority())
	}
	if cmd.GetPutToken() != nil {
		a.PutJoinToken(cmd.GetPutToken())
	}
	if id := cmd.GetSpendToken(); id != "" {
		a.DeleteJoinToken(id)
	}
	for _, id := range cmd.GetDeleteTokens() {
		a.DeleteJoinToken(id)
	}
	for _, id := range cmd.GetDeleteCertificates() {
		a.DeleteNodeCertificate(id)
		a.setConductor(id, nil) // any agent token can now claim the ID
	}
	if c := cmd.GetPutConductor(); c != nil {
		a.setConductor(c.GetNodeId(), c)
	}
	a.setConductor(cmd.GetDeleteConductor(), nil)
	return nil
}

// revokeCertificate invalidates every certificate that a node has received so far, including those
// that a restored snapshot does not record, and its approval as a conductor. It does nothing in a
// cluster without a CA.
func (a *applier) revokeCertificate(nodeID string) {
	if a.Authority() == nil {
		return
	}
	a.setConductor(nodeID, nil)
	stored, until := a.NodeCertificate(nodeID), a.timestamp
	if stored.GetJoinTime().AsTime().After(until.AsTime()) {
		until = stored.GetJoinTime()
	}
	a.PutNodeCertificate(&berthv1.NodeCertificate{
		NodeId: nodeID, NodeName: cmp.Or(stored.GetNodeName(), a.Node(nodeID).GetName()),
		JoinTime: until, ExpireTime: stored.GetExpireTime(), Ca: stored.GetCa(), Revoked: true,
	})
}
