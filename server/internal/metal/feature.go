package metal

import (
	"context"

	"google.golang.org/grpc"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
)

// Service is the bare-metal feature.
type Service struct {
	*feature.Host
	Controller *Controller
	cluster    berthv1.ClusterServiceServer
}

// NewService returns the feature, and starts nothing. cluster issues the join tokens of machines.
func NewService(h *feature.Host, cluster berthv1.ClusterServiceServer) *Service {
	a := &Service{Host: h, cluster: cluster}
	a.Controller = New(Config{
		Store: h.Store, Keyring: h.Keyring, Log: h.Log, Propose: h.Proposer, VerifyLeader: h.Leadership.VerifyLeader, JoinToken: a.machineJoinToken,
		Raft: h.Core.RaftStatus,
	})
	return a
}

// Feature declares the feature.
func (a *Service) Feature() feature.Feature {
	return feature.Feature{
		Health: health,

		Permissions: permissions,
		Register: func(r grpc.ServiceRegistrar) {
			berthv1.RegisterMachineServiceServer(r, machineService{a: a})
			berthv1.RegisterConductorServiceServer(r, conductorService{a: a})
		},
		Loops: map[string]func(context.Context){"machines": a.Controller.Run},
	}
}
