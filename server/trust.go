package server

import (
	"cmp"
	"context"
	"net"
	"slices"
	"sync"

	"google.golang.org/grpc"

	"github.com/berthd/berth/server/internal/core/api"
	"github.com/berthd/berth/server/internal/security/trust"
)

// secure derives the TLS settings and the gossip key from Config.Keys. It runs before any part of
// the server reads them.
func (s *Server) secure() {
	c := &s.cfg
	c.Auth.Enforced = s.enforcesAuth
	c.Consensus.AuthModes = func() (string, string) {
		return string(c.Auth.EffectiveMode()), string(cmp.Or(c.Auth.Mode, api.AuthOff))
	}
	if c.Keys == nil {
		return
	}
	hosts := append([]string{"localhost", "127.0.0.1", "::1"}, c.CertificateHosts...)
	for _, address := range []string{c.Consensus.GRPCAddress, c.Consensus.HTTPAddress} {
		if host, _, err := net.SplitHostPort(address); err == nil && !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	t := &trust.Transport{
		Keys: c.Keys, Store: s.store, Log: s.log.With("part", "trust"), Name: c.Consensus.Name, Hosts: hosts,
		Permissive: c.Auth.Mode == api.AuthPermissive, Legacy: c.ServerTLS, OnKeys: s.updateGossipKeys,
	}
	c.ServerTLS, c.ClientTLS, c.Auth.VerifyPeer = t.HTTPConfig(), t.ClientTLS(), t.VerifyPeer
	c.Consensus.Listener, c.Consensus.ServerTLS = t.Raft(c.Consensus.Listener)
	c.Consensus.ClientTLS, c.Consensus.GossipKey = c.ClientTLS, s.gossipKeys()[0]
	c.Consensus.FormerMember = c.Keys.Established()
	c.Consensus.Revoked = func(id string) bool { return c.Keys.CA().Revoked(id) }
	s.transport = t
}

// enforcesAuth reports whether the key file or the state requires credentials. A server that has
// the state of a secured cluster without its keys requires them until it exits.
func (s *Server) enforcesAuth() bool {
	authority := s.store.Authority()
	return s.cfg.Keys.EnforcesAuth() || authority.GetEnforceAuth() || s.cfg.Keys == nil && authority != nil
}

// gossipKeys returns the key of the active cluster secret, followed by those of the staged ones.
func (s *Server) gossipKeys() [][]byte {
	keys, active := s.cfg.Keys.Derive("gossip")
	return keys[active:]
}

func (s *Server) updateGossipKeys() {
	s.gossipKeysMu.Lock()
	defer s.gossipKeysMu.Unlock()
	if err := s.consensus.SetGossipKeys(s.gossipKeys()); err != nil {
		s.log.Error("cannot change the gossip keys", "error", err)
	}
}

// runTrust follows the cluster's CA and security settings until ctx is cancelled.
func (s *Server) runTrust(ctx context.Context) error {
	if s.transport == nil {
		return trust.RequireKeys(ctx, s.store)
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { s.transport.RunWrapping(ctx) })
	return s.transport.Run(ctx)
}

// initTrust creates the CA service and issues this server's first certificate.
func (s *Server) initTrust() error {
	s.trust = &trust.Service{
		Keys: s.cfg.Keys, Store: s.store, Cluster: s.cluster, Log: s.log.With("part", "trust"),
		Region: s.cfg.Consensus.Cluster, CertificateTTL: s.cfg.CertificateTTL,
		Rewrap: func(ctx context.Context) error { return s.keyring.Rewrap(ctx) },
	}
	if s.transport == nil {
		return nil
	}
	s.transport.ID, s.trust.Permissive = s.ID(), s.transport.Permissive
	s.transport.OnUnrecorded = s.trust.RecordUnconfirmed
	_, err := s.transport.Certificate()
	return err
}

// transportOptions returns the gRPC options that must precede the API's.
func (s *Server) transportOptions() []grpc.ServerOption {
	if s.transport == nil {
		return grpcOptions(s.cfg.ServerTLS)
	}
	return append(grpcOptions(nil), s.transport.ServerOptions()...)
}
