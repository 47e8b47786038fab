package pki

import (
	"context"
	"crypto/tls"
	"os"
	"sync/atomic"

	"google.golang.org/grpc"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// NodeFile is the key file of a running agent.
type NodeFile struct {
	path string
	keys atomic.Pointer[NodeKeys]
}

// OpenNodeFile reads a key file. An expired certificate is not an error, because the agent must
// still supervise its workloads.
func OpenNodeFile(path string) (*NodeFile, error) {
	f := &NodeFile{path: path}
	return f, f.load()
}

func (f *NodeFile) load() error {
	var keys *NodeKeys
	data, err := os.ReadFile(f.path)
	if err == nil {
		keys, err = parseNodeKeys(data)
	}
	if err != nil {
		return problem.New(problem.Invalid, f.path, "cannot load the node's keys: %w", err).WithRemedy("%s", RejoinRemedy("NAME"))
	}
	f.keys.Store(keys)
	return nil
}

// ClientTLS returns the configuration for connections to servers. Every handshake rereads the
// file, so a node can join again without restarting its agent.
func (f *NodeFile) ClientTLS() *tls.Config {
	config := clientTLS(func(state tls.ConnectionState) error {
		if err := f.load(); err != nil {
			return err
		}
		return f.keys.Load().roots.verifyServer(state)
	})
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &f.keys.Load().cert, nil }
	return config
}

// Due reports whether the certificate must be renewed, given the server's clock and CA version.
func (f *NodeFile) Due(ack *berthv1.HeartbeatAck) bool {
	keys := f.keys.Load()
	return keys.version < ack.GetAuthorityVersion() || NeedsRenewal(keys.cert.Leaf, ack.GetServerTime().AsTime())
}

// Renew replaces the private key and the certificate over an authenticated connection.
func (f *NodeFile) Renew(ctx context.Context, conn grpc.ClientConnInterface) error {
	// Servers consider the certificate renewed as soon as they sign it, so first check that the
	// file can be written.
	if err := WriteFile(f.path+".new", f.keys.Load().cert.Leaf.Raw); err != nil {
		return err
	}
	_ = os.Remove(f.path + ".new")
	keys, err := RequestNodeKeys(func(csr []byte) (*berthv1.IssuedCertificate, error) {
		return berthv1.NewClusterServiceClient(conn).RenewCertificate(ctx, &berthv1.RenewCertificateRequest{Csr: csr})
	})
	if err != nil {
		return problem.From(err)
	}
	if err := WriteFile(f.path, keys.Export()); err != nil {
		return err
	}
	f.keys.Store(keys)
	return nil
}
