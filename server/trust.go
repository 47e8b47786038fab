package server

import (
	"net"
	"slices"

	"google.golang.org/grpc"

	"github.com/berthd/berth/server/api"
	"github.com/berthd/berth/server/internal/trust"
)

// secure derives the TLS settings and the gossip key from Config.Keys. It runs before any part of
// the server reads them.
func (s *Server) secure() {
	c := &s.cfg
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
		Permissive: c.Auth.Mode == api.AuthPermissive, Legacy: c.ServerTLS,
	}
	c.ServerTLS, c.ClientTLS, c.Auth.VerifyPeer = t.HTTPConfig(), t.ClientTLS(), t.VerifyPeer
	c.Consensus.Listener, c.Consensus.ServerTLS = t.Raft(c.Consensus.Listener)
	c.Consensus.ClientTLS, c.Consensus.GossipKey = c.ClientTLS, c.Keys.Derive("gossip")
	s.transport = t
}

// initTrust creates the CA service and issues this server's first certificate.
func (s *Server) initTrust() error {
	s.trust = &trust.Service{
		Keys: s.cfg.Keys, Store: s.store, Cluster: s.cluster, Log: s.log.With("part", "trust"),
		Region: s.cfg.Consensus.Cluster, CertificateTTL: s.cfg.CertificateTTL,
	}
	if s.transport == nil {
		return nil
	}
	s.transport.ID, s.trust.Permissive = s.ID(), s.transport.Permissive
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
