package trust

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/berthd/berth/internal/security/pki"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// maxLag is the number of log entries by which a healthy follower may trail the leader.
	maxLag = 64
	// peerTimeout limits a call to another server.
	peerTimeout = 5 * time.Second
)

// failingServers calls every Raft peer concurrently. It describes the peers for which call fails or
// which do not replicate, and the dead servers, which were removed from Raft but may return.
func (s *Service) failingServers(ctx context.Context, call func(context.Context, berthv1.KeyringPeerServiceClient) error) ([]string, error) {
	raft, err := s.Cluster.Status(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	peers := raft.GetPeers()
	failures := make([]string, len(peers))
	var wg sync.WaitGroup
	for i, p := range peers {
		wg.Go(func() {
			peer, err := s.Cluster.KeyringPeer(p.GetId())
			switch {
			case !p.GetAlive() || p.GetUnresponsive():
				err = errors.New("unreachable")
			case p.GetBehind() > maxLag:
				err = fmt.Errorf("%d entries behind", p.GetBehind())
			case err == nil:
				err = call(ctx, peer)
			}
			if err != nil {
				failures[i] = fmt.Sprintf("server %s (%s)", cmp.Or(p.GetName(), p.GetId()), problem.From(err).Reason)
			}
		})
	}
	wg.Wait()
	var dead []string
	for _, m := range s.Cluster.Members() {
		if m.GetState() == "dead" && !slices.ContainsFunc(peers, func(p *berthv1.RaftPeer) bool { return p.GetId() == m.GetId() }) {
			dead = append(dead, "server "+m.GetName()+" (dead)")
		}
	}
	return slices.DeleteFunc(slices.Concat(failures, dead), func(f string) bool { return f == "" }), nil
}

// findServer resolves a name, an ID or an ID prefix among the members and the expected voters. With
// preferDead, a name that a replacement has taken over selects the server that it replaced.
func (s *Service) findServer(ctx context.Context, ref string, preferDead bool) (*berthv1.ServerRef, error) {
	if s.Cluster == nil {
		return nil, errNoCluster
	}
	raft, err := s.Cluster.Status(ctx)
	if err != nil {
		return nil, err
	}
	known := s.Cluster.Members()
	for _, p := range slices.Concat(raft.GetPeers(), raft.GetAbsent()) {
		if !slices.ContainsFunc(known, func(m *berthv1.Member) bool { return m.GetId() == p.GetId() }) {
			known = append(known, &berthv1.Member{Id: p.GetId(), Name: p.GetName()})
		}
	}
	if i := slices.IndexFunc(known, func(m *berthv1.Member) bool { return m.GetId() == ref }); i >= 0 {
		known = known[i : i+1]
	}
	named := slices.ContainsFunc(known, func(m *berthv1.Member) bool { return m.GetName() == ref })
	found := slices.DeleteFunc(known, func(m *berthv1.Member) bool {
		return ref == "" || named && m.GetName() != ref || !named && !strings.HasPrefix(m.GetId(), ref)
	})
	if dead := slices.DeleteFunc(slices.Clone(found), func(m *berthv1.Member) bool { return m.GetState() == "alive" }); preferDead && len(dead) > 0 {
		found = dead
	}
	switch len(found) {
	case 0:
		return nil, problem.New(problem.NotFound, "server", "server %q not found", ref).WithRemedy("see `berth server list`")
	case 1:
		return &berthv1.ServerRef{Id: found[0].GetId(), Name: found[0].GetName()}, nil
	}
	var ids []string
	for _, m := range found {
		ids = append(ids, fmt.Sprintf("%s (%s)", m.GetId(), cmp.Or(m.GetState(), "dead")))
	}
	return nil, problem.New(problem.Invalid, "server", "%q matches several servers: %s", ref, strings.Join(ids, ", ")).WithRemedy("use the full ID")
}

// ForgetServer implements berthv1.ClusterServiceServer. It needs no CA.
func (s *Service) ForgetServer(ctx context.Context, req *berthv1.ForgetServerRequest) (*berthv1.ServerRef, error) {
	server, err := s.findServer(ctx, req.GetServer(), true)
	if err != nil {
		return nil, err
	}
	return server, s.Cluster.ForgetServer(ctx, server.GetId())
}

// RevokeServer implements berthv1.ClusterServiceServer.
func (s *Service) RevokeServer(ctx context.Context, req *berthv1.RevokeServerRequest) (*berthv1.RevokeServerResponse, error) {
	if _, err := s.currentCA(ctx); err != nil {
		return nil, err
	}
	server, err := s.findServer(ctx, req.GetServer(), false)
	if problem.Is(err, problem.NotFound) {
		return nil, problem.From(err).WithRemedy("see `berth server list`; to lock out a server that is no longer listed, run `berth cluster secret rotate`")
	}
	if err != nil {
		return nil, err
	}
	ctx = context.WithoutCancel(ctx) // the revoked server may have forwarded this call
	err = s.Cluster.Expel(ctx, server.GetId(), func() error {
		_, err := s.changeAuthority(ctx, func(ca *pki.CA) (*berthv1.TrustChanged, error) {
			next := ca.ChangePolicy(func(a *berthv1.Authority) { a.RevokedServers = append(a.RevokedServers, server) })
			return &berthv1.TrustChanged{Authority: next, DeleteTokens: s.serverTokens()}, nil
		})
		return err
	})
	if err != nil {
		return nil, err
	}
	s.Log.Warn("revoked a server", "name", server.GetName(), "id", server.GetId())
	resp := &berthv1.RevokeServerResponse{Server: server}
	if _, err := s.RotateSecret(ctx, &berthv1.RotateSecretRequest{}); err != nil {
		resp.RotationProblem = problem.From(err).Proto()
	}
	return resp, nil
}
