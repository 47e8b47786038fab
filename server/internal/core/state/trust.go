package state

import (
	"cmp"
	"iter"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The trust tables hold the CA, join tokens and node certificates. They publish no events.
// TableTrust changes whenever a certificate may have become invalid.
var (
	authorities      = newIndex(func(_, _ *berthv1.Authority) int { return 0 }) // at most one
	joinTokens       = newIndex(func(a, b *berthv1.JoinToken) int { return cmp.Compare(a.GetId(), b.GetId()) })
	nodeCertificates = newIndex(func(a, b *berthv1.NodeCertificate) int { return cmp.Compare(a.GetNodeId(), b.GetNodeId()) })

	authoritySchema       = &schema{table: TableTrust, topic: "trust", snapshot: recordsOf("authority", authorities.all, (*Tx).PutAuthority)}
	joinTokenSchema       = &schema{snapshot: recordsOf("join_token", joinTokens.all, (*Tx).PutJoinToken)}
	nodeCertificateSchema = &schema{snapshot: recordsOf("node_certificate", nodeCertificates.all, (*Tx).PutNodeCertificate)}
)

// Authority returns the cluster's CA, or nil if the cluster is not secured.
func (t *tables) Authority() *berthv1.Authority { return authorities.in(t).Get(nil) }

// Authority is like View().Authority, without the cost of a view.
func (s *Store) Authority() *berthv1.Authority {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.live.Authority()
}

// PutAuthority replaces the cluster's CA.
func (tx *Tx) PutAuthority(a *berthv1.Authority) {
	authorities.put(tx, a)
	tx.recordChange(change{table: TableTrust, after: a})
}

// JoinToken returns a join token, or nil.
func (t *tables) JoinToken(id string) *berthv1.JoinToken {
	return joinTokens.in(t).Get(&berthv1.JoinToken{Id: id})
}

// JoinTokens iterates over all join tokens.
func (t *tables) JoinTokens() iter.Seq[*berthv1.JoinToken] { return joinTokens.all(t) }

// PutJoinToken stores a join token.
func (tx *Tx) PutJoinToken(token *berthv1.JoinToken) { joinTokens.put(tx, token) }

// DeleteJoinToken deletes a join token.
func (tx *Tx) DeleteJoinToken(id string) { joinTokens.in(tx.tables).Delete(&berthv1.JoinToken{Id: id}) }

// NodeCertificate returns the record of a node's certificate, or nil.
func (t *tables) NodeCertificate(nodeID string) *berthv1.NodeCertificate {
	return nodeCertificates.in(t).Get(&berthv1.NodeCertificate{NodeId: nodeID})
}

// NodeCertificate is like View().NodeCertificate, without the cost of a view.
func (s *Store) NodeCertificate(nodeID string) *berthv1.NodeCertificate {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.live.NodeCertificate(nodeID)
}

// NodeCertificates iterates over the records of all nodes' certificates.
func (t *tables) NodeCertificates() iter.Seq[*berthv1.NodeCertificate] {
	return nodeCertificates.all(t)
}

// PutNodeCertificate stores the record of a node's certificate.
func (tx *Tx) PutNodeCertificate(c *berthv1.NodeCertificate) {
	before, replaced := nodeCertificates.in(tx.tables).Set(c)
	if c.GetRevoked() || replaced && !before.GetJoinTime().AsTime().Equal(c.GetJoinTime().AsTime()) {
		tx.recordChange(change{table: TableTrust, key: c.GetNodeId(), after: c})
	}
}

// DeleteNodeCertificate deletes the record of a node's certificate.
func (tx *Tx) DeleteNodeCertificate(nodeID string) {
	nodeCertificates.in(tx.tables).Delete(&berthv1.NodeCertificate{NodeId: nodeID})
}
