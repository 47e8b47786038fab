//go:build linux

package slurm

import (
	"bufio"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"strconv"
	"time"

	"google.golang.org/protobuf/encoding/protodelim"

	"github.com/berthd/berth/internal/lib/delay"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// dialPatience is how long another node of the job may take to start, which includes pulling its image.
	dialPatience     = 15 * time.Minute
	dialRetry        = 50 * time.Millisecond
	handshakeTimeout = time.Minute
)

type frame = berthv1.SlurmTaskFrame

func newLink(conn net.Conn) *link { return &link{Conn: conn, in: bufio.NewReader(conn)} }

// send ignores errors, because receive reports a lost connection.
func (l *link) send(f *frame) {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, _ = protodelim.MarshalTo(l.Conn, f)
}

func (l *link) receive() (*frame, error) {
	f := &frame{}
	return f, protodelim.UnmarshalFrom(l.in, f)
}

// tlsConfig returns the configuration of both ends. Each proves that it has the job's key.
func (a allocation) tlsConfig() (*tls.Config, error) {
	seed := sha256.Sum256(append([]byte("steps "), a.job.GetSecrets().GetKey()...))
	key := ed25519.NewKeyFromSeed(seed[:])
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, key.Public(), key)
	return &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}},
		ClientAuth: tls.RequireAnyClientCert, InsecureSkipVerify: true, // VerifyConnection pins the key
		VerifyConnection: func(state tls.ConnectionState) error {
			if len(state.PeerCertificates) == 0 || !key.Public().(ed25519.PublicKey).Equal(state.PeerCertificates[0].PublicKey) {
				return errors.New("the peer does not belong to the job")
			}
			return nil
		},
	}, err
}

// connect returns a link to a node of the job, which may still be starting.
func (a allocation) connect(ctx context.Context, rank int, own []string) (*link, error) {
	if rank == int(a.roster.GetRank()) {
		near, far := net.Pipe()
		go serveTask(newLink(far), own)
		return newLink(near), nil
	}
	if rank == 0 {
		return nil, errors.New("only the script's node can start tasks there")
	}
	config, err := a.tlsConfig()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, dialPatience)
	defer cancel()
	member := a.roster.GetMembers()[rank]
	dialer := tls.Dialer{Config: config, NetDialer: &net.Dialer{Timeout: handshakeTimeout}}
	for {
		conn, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(member.GetAddress(), strconv.Itoa(int(member.GetPort()))))
		if err == nil {
			return newLink(conn), nil
		}
		if delay.Sleep(ctx, dialRetry) != nil {
			return nil, err
		}
	}
}
