package pki

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// wantError checks that err contains want, or is nil if want is empty.
func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("error = %v, want %q", err, want)
	}
}

func newNode(ca *CA) *NodeKeys {
	record := &berthv1.NodeCertificate{NodeId: "id", NodeName: "n1", JoinTime: timestamppb.Now(), ExpireTime: timestamppb.New(time.Now().Add(9 * time.Hour))}
	return must(RequestNodeKeys(func(csr []byte) (*berthv1.IssuedCertificate, error) { return ca.IssueNode(record, csr) }))
}

func presented(cert *tls.Certificate) tls.ConnectionState {
	return tls.ConnectionState{PeerCertificates: must(parseRoots(cert.Certificate))}
}

func serverOf(ca *CA) tls.ConnectionState { return presented(must(ca.IssueServer("id", "s1", nil))) }

func verifyNode(ca *CA, node *NodeKeys) error {
	_, err := ca.VerifyClient(presented(&node.cert).PeerCertificates)
	return err
}

func TestCertificateLifetime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca := must(NewServerKeys(nil)).CA()
		node := newNode(ca)
		wantError(t, verifyNode(ca, node), "")
		for age, want := range map[time.Duration]bool{-2 * time.Hour: true, 0: false, 179 * time.Minute: false, 181 * time.Minute: true} {
			if got := NeedsRenewal(node.cert.Leaf, time.Now().Add(age)); got != want {
				t.Errorf("NeedsRenewal after %s = %t", age, got)
			}
		}
		time.Sleep(10 * time.Hour)
		wantError(t, verifyNode(ca, node), "expired at 2000-01-01T09:00:00Z (run `berth cluster token create -node id`")
	})
}

func TestClientsAcceptOnlyTheirServers(t *testing.T) {
	keys, other := must(NewServerKeys(nil)), must(NewServerKeys(nil)).CA()
	node := newNode(keys.CA())
	token, _, _ := keys.CA().NewJoinToken(RoleAgent, 0, nil)
	for _, config := range []*tls.Config{keys.ClientTLS(), node.ClientTLS(), token.ClientTLS()} {
		wantError(t, config.VerifyConnection(serverOf(keys.CA())), "")
		wantError(t, config.VerifyConnection(serverOf(other)), "another cluster")
		for want, state := range map[string]tls.ConnectionState{"another cluster": serverOf(other), "invalid certificate": presented(&node.cert)} {
			state.PeerCertificates = append(state.PeerCertificates, keys.CA().roots...) // the CA certificate is public
			wantError(t, config.VerifyConnection(state), want)
		}
	}
}

func TestRotation(t *testing.T) {
	path := filepath.Join(t.TempDir(), "keys")
	wantError(t, WriteFile(path, must(NewServerKeys(nil)).Export()), "")
	keys := must(LoadServerKeys(path))
	first := keys.CA()
	for range maxChain {
		before := keys.CA()
		old := newNode(before)
		wantError(t, keys.Adopt(must(before.Rotate())), "")
		renewed := newNode(keys.CA())
		for _, ca := range []*CA{before, keys.CA()} {
			for _, node := range []*NodeKeys{old, renewed} {
				wantError(t, verifyNode(ca, node), "")
				wantError(t, node.roots.verifyServer(serverOf(ca)), "")
			}
		}
		wantError(t, keys.Adopt(keys.CA().FinishRotation()), "")
		wantError(t, keys.Adopt(before.State()), "") // as in a log replay
		keys = must(LoadServerKeys(path))
		wantError(t, verifyNode(keys.CA(), renewed), "")
		wantError(t, verifyNode(keys.CA(), old), "retired")
		wantError(t, first.roots.verifyServer(serverOf(keys.CA())), "")
	}
}

func TestCAKeyIsSealed(t *testing.T) {
	keys, other := must(NewServerKeys(nil)), must(NewServerKeys(nil))
	stored := must(proto.Marshal(keys.CA().State()))
	if bytes.Contains(stored, must(keys.CA().key.(*ecdsa.PrivateKey).Bytes())) || bytes.Contains(stored, keys.Proto().GetSecret()) {
		t.Error("the replicated state contains a key")
	}
	_, err := OpenServerKeys(&berthv1.ServerKeys{Secret: other.Proto().GetSecret(), Authority: keys.CA().State()})
	wantError(t, err, "another cluster")
}

func TestParentCA(t *testing.T) {
	parent := must(NewServerKeys(nil)).CA()
	ca := must(NewServerKeys(&tls.Certificate{Certificate: parent.state.GetChain(), Leaf: parent.roots[0], PrivateKey: parent.key})).CA()
	wantError(t, parent.roots.verifyServer(serverOf(ca)), "")
	wantError(t, verifyNode(ca, newNode(parent)), "another cluster")
	_, err := NewServerKeys(&newNode(parent).cert)
	wantError(t, err, "not a CA certificate")
	wantError(t, checkParent(&x509.Certificate{IsCA: true, MaxPathLenZero: true}), "path length")
}

func FuzzParseJoinToken(f *testing.F) {
	token, _, _ := must(NewServerKeys(nil)).CA().NewJoinToken(RoleServer, 0, []string{"[::1]:1", "a:2"})
	f.Add(token.Encode())
	f.Add(token.Encode()[:90])
	f.Fuzz(func(t *testing.T, text string) {
		parsed, err := ParseJoinToken(text)
		if err != nil {
			wantError(t, err, "malformed join token")
		} else if parsed.Encode() != text {
			t.Errorf("%q is encoded as %q", text, parsed.Encode())
		}
	})
}

func FuzzParseKeyFiles(f *testing.F) {
	keys := must(NewServerKeys(nil))
	for _, data := range [][]byte{keys.Export(), newNode(keys.CA()).Export()} {
		f.Add(data)
		f.Add(data[:len(data)-100])
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if k, err := ParseServerKeys(data); err == nil && !proto.Equal(must(ParseServerKeys(k.Export())).Proto(), k.Proto()) {
			t.Error("the server keys changed in a round trip")
		}
		if k, err := parseNodeKeys(data); err == nil && len(k.roots) == 0 {
			t.Error("accepted node keys without a CA")
		}
	})
}
