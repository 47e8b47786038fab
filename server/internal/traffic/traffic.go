// Package traffic is the server's feature for load balancers, their certificates, the service mesh
// and peering.
package traffic

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/spiffe"
	"github.com/berthd/berth/server/internal/traffic/balancer"
	"github.com/berthd/berth/server/internal/traffic/certificates"
	"github.com/berthd/berth/server/internal/traffic/mesh"
	"github.com/berthd/berth/server/internal/traffic/peering"
)

// Config holds the components that the feature shares with the rest of the server.
type Config struct {
	SPIFFE *spiffe.Authority
	// Peering is nil if the server does not support peering.
	Peering *peering.Manager
	Trace   balancer.Tracer
	// Commit proposes the jobs of load balancers without going through the plan loop.
	Commit func(context.Context, *berthv1.LogEntry) (fsm.Result, error)
}

type service struct {
	*feature.Host
	Config
}

// Feature declares the feature.
func Feature(h *feature.Host, c Config) feature.Feature {
	a, certs := &service{h, c}, certificates.New(h.Leader(), h.Keyring)
	return feature.Feature{
		Health: health,

		Permissions: permissions,
		Register: func(r grpc.ServiceRegistrar) {
			berthv1.RegisterCertificateServiceServer(r, certificateService{a: a})
			berthv1.RegisterMeshServiceServer(r, meshService{a: a})
			berthv1.RegisterPeeringServiceServer(r, peeringService{a: a})
		},
		Kinds: map[string]feature.KindRules{traffickind.LoadBalancer.Name: {Admit: balancer.Admit}, traffickind.ServiceRoute.Name: {Admit: mesh.AdmitRoute}},
		Loops: map[string]func(context.Context){
			"acme":             certs.RunACME,
			"peering":          c.Peering.Run,
			"service-policies": func(ctx context.Context) { mesh.Controller(h.Leader()).Run(ctx) },
			"load-balancers": func(ctx context.Context) {
				leader := h.Leader()
				leader.Propose = c.Commit
				balancer.Controller(balancer.Config{Leader: leader, Certificates: certs, Health: h.Core.JobHealth, Trace: c.Trace, PrepareJob: c.SPIFFE.PrepareJob}).Run(ctx)
			},
		},
		LeaderMetrics: func(view *state.View, mayRead func(string) bool) []prometheus.Collector {
			return []prometheus.Collector{certificates.Collector(view, mayRead)}
		},
	}
}
