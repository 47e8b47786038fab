package server

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/consensus"
	"github.com/berthd/berth/server/internal/security/trust"
)

// forgetTimeout limits the calls that remove a member from the other servers' lists.
const forgetTimeout = 3 * time.Second

// keyringPeer serves the leader's requests about state outside the Raft log.
type keyringPeer struct {
	berthv1.UnimplementedKeyringPeerServiceServer
	server *Server
}

func (p keyringPeer) GetSecretFingerprint(context.Context, *berthv1.GetSecretFingerprintRequest) (*berthv1.GetSecretFingerprintResponse, error) {
	resp := &berthv1.GetSecretFingerprintResponse{Fingerprint: p.server.keyring.Fingerprint()}
	if keys := p.server.cfg.Keys; keys != nil {
		resp.StoredAuthorityVersion = keys.StoredVersion()
	}
	return resp, nil
}

func (p keyringPeer) StageSecret(_ context.Context, q *berthv1.StageSecretRequest) (*berthv1.StageSecretResponse, error) {
	keys := p.server.cfg.Keys
	if keys == nil {
		return nil, problem.New(problem.Conflict, "", "this server has no key file")
	}
	if err := keys.Stage(q.GetSecret()); err != nil {
		return nil, problem.New(problem.Conflict, "", "cannot save the key file: %w", err)
	}
	p.server.updateGossipKeys()
	return &berthv1.StageSecretResponse{}, nil
}

func (p keyringPeer) ForgetMember(_ context.Context, q *berthv1.ForgetMemberRequest) (*berthv1.ForgetMemberResponse, error) {
	p.server.consensus.Forget(q.GetServerId())
	return &berthv1.ForgetMemberResponse{}, nil
}

func (p keyringPeer) SyncOVN(ctx context.Context, q *berthv1.SyncOVNRequest) (*berthv1.SyncOVNResponse, error) {
	return p.server.ovn.Sync(ctx, q)
}

func (p keyringPeer) SyncKeyFile(ctx context.Context, q *berthv1.SyncKeyFileRequest) (*berthv1.KeyFileStatus, error) {
	return trust.SyncKeyFile(ctx, p.server.cfg.Keys, q)
}

// localPeer calls this server's keyringPeer without a connection.
type localPeer struct{ peer keyringPeer }

func (l localPeer) GetSecretFingerprint(ctx context.Context, q *berthv1.GetSecretFingerprintRequest, _ ...grpc.CallOption) (*berthv1.GetSecretFingerprintResponse, error) {
	return l.peer.GetSecretFingerprint(ctx, q)
}

func (l localPeer) StageSecret(ctx context.Context, q *berthv1.StageSecretRequest, _ ...grpc.CallOption) (*berthv1.StageSecretResponse, error) {
	return l.peer.StageSecret(ctx, q)
}

func (l localPeer) ForgetMember(ctx context.Context, q *berthv1.ForgetMemberRequest, _ ...grpc.CallOption) (*berthv1.ForgetMemberResponse, error) {
	return l.peer.ForgetMember(ctx, q)
}

func (l localPeer) SyncOVN(ctx context.Context, q *berthv1.SyncOVNRequest, _ ...grpc.CallOption) (*berthv1.SyncOVNResponse, error) {
	return l.peer.SyncOVN(ctx, q)
}

func (l localPeer) SyncKeyFile(ctx context.Context, q *berthv1.SyncKeyFileRequest, _ ...grpc.CallOption) (*berthv1.KeyFileStatus, error) {
	return l.peer.SyncKeyFile(ctx, q)
}

// KeyringPeer implements trust.Cluster.
func (c *cluster) KeyringPeer(id string) (berthv1.KeyringPeerServiceClient, error) {
	if id == c.ID() {
		return localPeer{c.local}, nil
	}
	conn, err := c.ServerConn(id)
	if err != nil {
		return nil, err
	}
	return berthv1.NewKeyringPeerServiceClient(conn), nil
}

// RemovePeer implements api.Raft. It also forgets the server.
func (c *cluster) RemovePeer(ctx context.Context, id string) error { return c.ForgetServer(ctx, id) }

// ForgetServer implements trust.Cluster. A server that misses the request lists the dead member
// until it restarts, or for up to a day.
func (c *cluster) ForgetServer(ctx context.Context, id string) error {
	members := c.Consensus.Members()
	for _, m := range members {
		if m.ID == id && m.State == consensus.Alive {
			return problem.New(problem.Conflict, "server_id", "server %s is alive and would be added again", m.Name).
				WithRemedy("use berth server leave, or stop it first")
		}
	}
	if err := c.Consensus.RemovePeer(ctx, id); err != nil && !problem.Is(err, problem.NotFound) {
		return err
	}
	if err := c.roster.Forget(ctx, id); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, forgetTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, m := range members {
		if peer, err := c.KeyringPeer(m.ID); err == nil && m.State == consensus.Alive {
			wg.Go(func() { _, _ = peer.ForgetMember(ctx, &berthv1.ForgetMemberRequest{ServerId: id}) })
		}
	}
	wg.Wait()
	return nil
}
