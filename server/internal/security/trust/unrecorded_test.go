package trust

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/internal/security/pki"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestNodeThatJoinedAfterTheSnapshotNeedsConfirmation(t *testing.T) {
	earlier := timestamppb.New(time.Unix(0, 1))
	for name, record := range map[string]*berthv1.NodeCertificate{
		"a new node":               {NodeId: "other"},
		"a node that joined again": {NodeId: "n1", JoinTime: earlier},
		"a node that was revoked":  {NodeId: "n1", JoinTime: earlier, Revoked: true},
	} {
		l := newLocalLog(t)
		store := l.service.Store
		transport := &Transport{Store: store}
		node := identity.Principal{Kind: identity.Node, ID: "n1", Name: "n1", Certificate: &x509.Certificate{Subject: pkix.Name{SerialNumber: "2"}}}
		store.Update(1, time.Now(), func(tx *state.Tx) { tx.SetFeatureLevel(berthv1.FeatureLevel()); tx.PutNodeCertificate(record) })
		if err := transport.VerifyPeer(node); err != nil {
			t.Errorf("%s is refused without a restore: %v", name, err)
		}
		store.Update(2, time.Now(), (*state.Tx).RecordRestore)
		if transport.VerifyPeer(node) == nil {
			t.Errorf("%s is accepted after a restore", name)
		}
		if l.service.RecordUnconfirmed(node); !store.NodeCertificate("n1").GetUnconfirmed() || transport.VerifyPeer(node) == nil {
			t.Errorf("%s has the record %v", name, store.NodeCertificate("n1"))
		}
		l.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_CredentialsConfirmed{CredentialsConfirmed: &berthv1.UnconfirmedCredentials{
			Credentials: []*berthv1.UnconfirmedCredential{{Kind: "node", Id: "n1"}},
		}}})
		if err := transport.VerifyPeer(node); err != nil {
			t.Errorf("%s is refused after its confirmation: %v", name, err)
		}
	}
}

func TestOnlyARemovedNodeIsToldSo(t *testing.T) {
	store := newLocalLog(t).service.Store
	node := identity.Principal{Kind: identity.Node, ID: "n1", Name: "n1", Certificate: &x509.Certificate{Subject: pkix.Name{SerialNumber: "2"}}}
	for i, c := range []struct{ revoked, registered bool }{{true, true}, {false, false}, {true, false}} {
		store.Update(uint64(i+1), time.Now(), func(tx *state.Tx) {
			tx.PutNodeCertificate(&berthv1.NodeCertificate{NodeId: "n1", JoinTime: timestamppb.Now(), Revoked: c.revoked})
			if tx.PutNode(&berthv1.Node{Id: "n1"}); !c.registered {
				tx.DeleteNode("n1")
			}
		})
		if err := (&Transport{Store: store}).VerifyPeer(node); err == nil || (problem.From(err).Field == pki.RemovedField) != (c.revoked && !c.registered) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
