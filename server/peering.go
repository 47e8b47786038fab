package server

import (
	"net"
	"strconv"

	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/traffic/peering"
)

// newPeering returns the manager of peerings. Its port is on the address of the gRPC API.
func (s *Server) newPeering() *peering.Manager {
	host, _, _ := net.SplitHostPort(s.cfg.GRPCListener.Addr().String())
	m := peering.New(peering.Config{
		Leader: controllers.Leader{Store: s.store, Propose: s.cluster.Propose, Log: s.log.With("part", "peering")},
		Keys:   s.keyring, Trust: s.spiffe, Region: s.cfg.Consensus.Cluster, Version: s.cfg.Version.GetVersion(),
		Listen: net.JoinHostPort(host, strconv.Itoa(s.cfg.PeeringPort)), Hosts: s.serverHosts,
		Health:    func() *berthv1.ClusterHealth { return s.api.ClusterHealth() },
		JobHealth: func(view *state.View, job *berthv1.Job) *berthv1.JobHealth { return s.api.JobHealth(view, job) },
	})
	s.metrics.MustRegister(m)
	return m
}

func (s *Server) serverHosts() (hosts []string) {
	for _, m := range s.cluster.Members() {
		if host, _, err := net.SplitHostPort(m.GetGrpcAddress()); err == nil && m.GetState() != "left" {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// peerBundles returns the peers' bundles by trust domain. It omits a domain that several peers claim.
func peerBundles(view *state.View) map[string]string {
	bundles, claims := map[string]string{}, map[string]int{}
	for r := range view.Resources(traffickind.Peering.Name, "") {
		if info := traffickind.PeeringStatus(r).GetInfo(); info != nil && r.GetDeleteTime() == nil && !traffickind.IsUnconfirmedPeering(r) {
			bundles[info.GetTrustDomain()] = info.GetBundle()
			if claims[info.GetTrustDomain()]++; claims[info.GetTrustDomain()] > 1 {
				delete(bundles, info.GetTrustDomain())
			}
		}
	}
	return bundles
}
