package pki

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const secretBytes = 32

// ServerKeys holds the cluster secret and the latest CA. All servers of a cluster have the same
// keys. Its methods are safe for concurrent use.
type ServerKeys struct {
	// FirstToken is the initial join token, which the first leader stores. It may be nil.
	FirstToken *berthv1.JoinToken

	secret []byte
	ca     atomic.Pointer[CA]

	mu    sync.Mutex // serializes Adopt
	path  string     // empty if the keys are held only in memory
	dirty bool       // the file lacks the latest CA
}

// NewServerKeys creates the keys of a new cluster. If parent is not nil, it signs the cluster's CA.
// The parent's key is not stored, and its other certificates are not trusted.
func NewServerKeys(parent *tls.Certificate) (*ServerKeys, error) {
	secret := make([]byte, secretBytes)
	_, _ = rand.Read(secret) // never fails
	sealer, err := newSealer(secret)
	if err != nil {
		return nil, err
	}
	state, err := newAuthority(sealer, parent)
	if err != nil {
		return nil, err
	}
	keys, err := OpenServerKeys(&berthv1.ServerKeys{Secret: secret, Authority: state})
	if err == nil && parent != nil {
		err = checkParent(parent.Leaf)
	}
	return keys, err
}

func checkParent(cert *x509.Certificate) error {
	switch {
	case !cert.IsCA || cert.KeyUsage != 0 && cert.KeyUsage&x509.KeyUsageCertSign == 0:
		return problem.New(problem.Invalid, "", "%q is not a CA certificate", cert.Subject.CommonName)
	case cert.MaxPathLenZero:
		return problem.New(problem.Invalid, "", "%q cannot sign the cluster's CA: its path length limit is 0", cert.Subject.CommonName).
			WithRemedy("use a CA that may issue intermediate CAs")
	}
	return checkValidity(cert)
}

// OpenServerKeys validates the keys and unseals the CA.
func OpenServerKeys(m *berthv1.ServerKeys) (*ServerKeys, error) {
	if len(m.GetSecret()) != secretBytes {
		return nil, errors.New("the cluster secret is missing or truncated")
	}
	sealer, err := newSealer(m.GetSecret())
	if err != nil {
		return nil, err
	}
	ca, err := openCA(sealer, m.GetAuthority())
	if err != nil {
		return nil, err
	}
	k := &ServerKeys{secret: m.GetSecret(), FirstToken: m.GetFirstToken()}
	k.ca.Store(ca)
	return k, nil
}

// ParseServerKeys parses the result of Export.
func ParseServerKeys(data []byte) (*ServerKeys, error) {
	m := &berthv1.ServerKeys{}
	if (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(data, m) != nil {
		return nil, errors.New("malformed key file") // the parser's error could quote the secret
	}
	return OpenServerKeys(m)
}

// LoadServerKeys reads a key file. Adopt keeps the file up to date.
func LoadServerKeys(path string) (k *ServerKeys, err error) {
	data, err := os.ReadFile(path)
	if err == nil {
		k, err = ParseServerKeys(data)
	}
	if err != nil {
		return nil, problem.New(problem.Invalid, path, "cannot load the server keys: %w", err).
			WithRemedy("copy the file from another server, or run `berth cluster join` with a server token")
	}
	k.path = path
	return k, nil
}

// Proto returns the keys for a joining server.
func (k *ServerKeys) Proto() *berthv1.ServerKeys {
	return &berthv1.ServerKeys{Secret: k.secret, Authority: k.CA().State()}
}

// Export returns the content of a key file, with the cluster secret unencrypted.
func (k *ServerKeys) Export() []byte {
	m := k.Proto()
	m.FirstToken = k.FirstToken
	data, _ := protojson.MarshalOptions{Multiline: true, UseProtoNames: true}.Marshal(m) // all fields are valid
	return append(data, '\n')
}

// Derive returns a 32-byte key that is the same on all servers and differs by purpose.
func (k *ServerKeys) Derive(purpose string) []byte { return derive(k.secret, purpose) }

// CA returns the latest CA.
func (k *ServerKeys) CA() *CA { return k.ca.Load() }

// Adopt switches to a newer version of the CA and saves it. It ignores older versions and the CAs
// of other clusters, so neither a log replay nor a snapshot restore brings back a retired CA.
// If saving fails, the new version is still used and the next call saves it.
func (k *ServerKeys) Adopt(state *berthv1.Authority) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if current := k.CA(); state.GetVersion() > current.state.GetVersion() {
		if next, err := openCA(current.sealer, state); err == nil {
			k.ca.Store(next)
			k.dirty = k.path != ""
		}
	}
	if !k.dirty {
		return nil
	}
	err := WriteFile(k.path, k.Export())
	k.dirty = err != nil
	return err
}

// ClientTLS returns a configuration that verifies servers against the latest CA.
func (k *ServerKeys) ClientTLS() *tls.Config {
	return clientTLS(func(state tls.ConnectionState) error { return k.CA().roots.verifyServer(state) })
}
