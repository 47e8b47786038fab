package imagepeer

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"io"
	"net"

	"github.com/berthd/berth/internal/security/pki/certs"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A connection carries one request. The server answers with frames until it has sent a chunk that
// is shorter than chunkSize, which is the last one and may be empty. Integers are big-endian.
const (
	protocol  = "berth-blob/1" // in ALPN
	chunkSize = 1 << 20
)

// request asks for a blob's chunks, starting at an index.
type request struct {
	Swarm [sha256.Size]byte
	Index uint32
	// Ticket is padded with zeros.
	Ticket [128]byte
}

// Kinds of frames.
const (
	frameChunk   = 'c'
	frameWait    = 'w' // the server does not have the next chunk yet
	frameRefused = 'r' // the ticket is invalid, or the server cannot read the blob
)

// frame is followed by Size bytes.
type frame struct {
	Kind byte
	Size uint32
	Sum  [sha256.Size]byte
}

// failure is the reason for skipping a peer.
type failure string

func (f failure) Error() string { return string(f) }

const (
	errUnreachable failure = "unreachable"
	errRefused     failure = "refused"
	errSlow        failure = "slow"
	errCorrupt     failure = "corrupt"
)

func readFrame(r io.Reader) (f frame, err error) {
	switch err := binary.Read(r, binary.BigEndian, &f); {
	case err != nil:
		return f, err
	case f.Kind == frameRefused:
		return f, errRefused
	case f.Kind != frameChunk && f.Kind != frameWait, f.Size > chunkSize:
		return f, errCorrupt
	}
	return f, nil
}

// readChunk reads and verifies the data of a frame. buf must hold chunkSize bytes.
func readChunk(r io.Reader, f frame, buf []byte) ([]byte, error) {
	data := buf[:f.Size]
	if _, err := io.ReadFull(r, data); err != nil {
		return nil, err
	}
	if sha256.Sum256(data) != f.Sum {
		return nil, errCorrupt
	}
	return data, nil
}

// newCertificate returns a self-signed certificate. Peers check only its key.
func newCertificate() (tls.Certificate, error) {
	_, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	return certs.SelfSigned(private)
}

func fingerprint(cert *x509.Certificate) []byte {
	sum := sha256.Sum256(cert.RawSubjectPublicKeyInfo)
	return sum[:]
}

// serverTLS accepts any client key, because a request's ticket names the key that may use it.
func (n *Node) serverTLS() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{n.cert}, NextProtos: []string{protocol},
		ClientAuth: tls.RequireAnyClientCert, SessionTicketsDisabled: true, DynamicRecordSizingDisabled: true,
	}
}

// dial connects to a peer and requests a blob.
func (n *Node) dial(ctx context.Context, peer *berthv1.BlobPeer, swarm []byte, index int) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, n.limits.dial)
	defer cancel()
	dialer := tls.Dialer{Config: &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{n.cert}, NextProtos: []string{protocol},
		InsecureSkipVerify: true, //nolint:gosec // VerifyConnection checks the key
		VerifyConnection: func(state tls.ConnectionState) error {
			if !bytes.Equal(fingerprint(state.PeerCertificates[0]), peer.GetFingerprint()) {
				return errors.New("the peer's key is not the one that it announced")
			}
			return nil
		},
	}}
	conn, err := dialer.DialContext(ctx, "tcp", peer.GetAddress())
	if err != nil {
		return nil, err
	}
	req := request{Index: uint32(index)}
	copy(req.Swarm[:], swarm)
	copy(req.Ticket[:], peer.GetTicket())
	if err := binary.Write(conn, binary.BigEndian, req); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}
