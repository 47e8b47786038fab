package server

import (
	"context"
	"crypto/tls"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/internal/security/pki"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/api"
	"github.com/berthd/berth/server/internal/core/consensus"
)

func orPanic[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// securedServer is one real server with keys.
type securedServer struct {
	*Server
	t          *testing.T
	ctx, admin context.Context // without and with an admin token
	conn       *grpc.ClientConn
	rpc        berthv1.ClusterServiceClient
	// gossipAddress is set by serverHost, which reuses it after a restart.
	gossipAddress string
}

func startSecuredServer(t *testing.T, mode api.AuthMode, legacy *tls.Config) *securedServer {
	t.Parallel()
	dir := t.TempDir()
	cfg := Config{GRPCListener: listen(t), HTTPListener: listen(t), Keys: orPanic(pki.NewServerKeys(nil)), ServerTLS: legacy, Auth: api.AuthConfig{Mode: mode, Dir: dir}}
	cfg.Dispatch.TTL = time.Hour
	cfg.Consensus = consensus.Config{
		Name: "s1", Cluster: "test", DataDir: dir, Listener: listen(t), GossipBind: "127.0.0.1:0", GRPCAddress: cfg.GRPCListener.Addr().String(), BootstrapExpect: 1,
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	s := &securedServer{Server: orPanic(New(cfg)), t: t, ctx: ctx}
	s.admin = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+orPanic(identity.IssueAdminToken(dir, time.Hour)))
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		s.want(<-done, "")
	})
	s.conn = s.dial(cfg.Keys.ClientTLS())
	s.rpc = berthv1.NewClusterServiceClient(s.conn)
	orPanic(s.rpc.GetCA(s.admin, &berthv1.GetCARequest{}))
	return s
}

// want checks that err contains text, or is nil if text is empty.
func (s *securedServer) want(err error, text string) {
	s.t.Helper()
	if (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
		s.t.Errorf("error = %v, want %q", err, text)
	}
}

func errorOf[T any](_ T, err error) error { return err }

func (s *securedServer) dial(config *tls.Config) *grpc.ClientConn {
	creds := insecure.NewCredentials()
	if config != nil {
		creds = credentials.NewTLS(config)
	}
	conn := orPanic(grpc.NewClient("passthrough:///"+s.cfg.Consensus.GRPCAddress, grpc.WithTransportCredentials(creds)))
	s.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func (s *securedServer) joinToken(node string) string {
	return orPanic(s.rpc.CreateJoinToken(s.admin, &berthv1.CreateJoinTokenRequest{Node: node})).GetSecret()
}

func (s *securedServer) join(token, id string) (*pki.NodeKeys, error) {
	return pki.RequestNodeKeys(func(csr []byte) (*berthv1.IssuedCertificate, error) {
		resp, err := s.rpc.JoinCluster(s.ctx, &berthv1.JoinClusterRequest{Secret: token, NodeId: id, Name: id, Csr: csr})
		if resp.GetKeys() != nil {
			s.t.Error("an agent received the server keys")
		}
		return resp.GetCertificate(), err
	})
}

// joinedNode is a node with a certificate and a session.
type joinedNode struct {
	berthv1.AgentService_SessionClient
	id   string
	keys *pki.NodeKeys
}

func (s *securedServer) newNode() joinedNode {
	id := uuid.NewString()
	keys := orPanic(s.join(s.joinToken(""), id))
	return joinedNode{orPanic(s.session(keys.ClientTLS(), id)), id, keys}
}

// session opens a session as a node and waits for the welcome.
func (s *securedServer) session(config *tls.Config, id string) (berthv1.AgentService_SessionClient, error) {
	stream, err := berthv1.NewAgentServiceClient(s.dial(config)).Session(s.ctx)
	if err != nil {
		return nil, err
	}
	node := &berthv1.Node{
		Id: id, Name: id, Pool: "default", Arch: "amd64", MinPort: 20000, MaxPort: 20010, Drivers: []*berthv1.DriverInfo{{Name: "mock", Healthy: true}},
		Hardware: &berthv1.Hardware{DiskMib: 1 << 20, Cells: []*berthv1.Cell{{MemoryMib: 4096, Cores: []string{"0", "1"}, Distances: []uint32{10}}}},
	}
	_ = stream.Send(&berthv1.AgentMessage{Body: &berthv1.AgentMessage_Hello{Hello: &berthv1.Hello{Node: node, Protocol: 2, InstanceId: id}}}) // Recv returns the cause
	return stream, errorOf(stream.Recv())
}
