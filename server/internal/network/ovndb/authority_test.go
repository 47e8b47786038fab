package ovndb

import (
	"context"
	"crypto/x509"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/berthd/berth/internal/engine/ovn"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/keyring"
)

func TestNodeCertificate(t *testing.T) {
	store, log := state.New(), slog.New(slog.DiscardHandler)
	machine, index := fsm.New(store, func(err error) { t.Error(err) }), uint64(0)
	ring := keyring.New(keyring.Config{Store: store, Log: log, Propose: func(_ context.Context, e *berthv1.LogEntry) (fsm.Result, error) {
		index++
		data, err := fsm.Encode(e)
		return machine.Apply(&raft.Log{Index: index, Type: raft.LogCommand, Data: data}).(fsm.Result), err
	}})
	if err := ring.Ensure(t.Context()); err != nil {
		t.Fatal(err)
	}
	s := New(Config{Store: store, Keyring: ring, Log: log, CertificateTTL: 10 * time.Hour})
	get := func(name string) *authority {
		ca, err := s.authority(name)
		if err != nil {
			t.Fatal(err)
		}
		return ca
	}
	ca, node := get(nodesCA), ovn.Credentials(filepath.Join(t.TempDir(), "node"))
	if !ca.cert.Equal(get(nodesCA).cert) {
		t.Error("servers would derive different CAs")
	}
	if err := node.Renew(func(key []byte) ([]byte, []byte, error) { return ca.sign("n1", key, false) }); err != nil {
		t.Fatal(err)
	}
	valid := func(ca *authority, usage x509.ExtKeyUsage) bool {
		options := x509.VerifyOptions{Roots: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{usage}}
		options.Roots.AddCert(ca.cert)
		_, err := node.Certificate().Verify(options)
		return err == nil
	}
	if !valid(ca, x509.ExtKeyUsageClientAuth) || valid(ca, x509.ExtKeyUsageServerAuth) || valid(get(serversCA), x509.ExtKeyUsageClientAuth) {
		t.Error("the certificate must be valid only for a client of the nodes' CA")
	}
	now := time.Now()
	if !node.Current("n1", ca.id, now) || node.Current("n2", ca.id, now) || node.Current("n1", ca.id, now.Add(5*time.Hour)) {
		t.Error("the certificate must be current only for its node, and for half of its lifetime")
	}
	if _, _, err := ca.sign("n1", []byte("garbage"), false); !problem.Is(err, problem.Invalid) {
		t.Errorf("signing garbage: %v", err)
	}
	if err := ring.Rotate(t.Context(), false); err != nil {
		t.Fatal(err)
	}
	if next := get(nodesCA); valid(next, x509.ExtKeyUsageClientAuth) || node.Current("n1", next.id, now) {
		t.Error("the certificate survived a rotation of the keyring")
	}
}
