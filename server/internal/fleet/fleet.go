// Package fleet is the server's feature for operating nodes: conditions, remediation and its
// incidents, cluster checks, maintenance, rebalancing, node pools, the failure check and measured usage.
package fleet

import (
	"context"
	"iter"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/capacity"
	"github.com/berthd/berth/server/internal/fleet/clustercheck"
	"github.com/berthd/berth/server/internal/fleet/conditions"
	"github.com/berthd/berth/server/internal/fleet/maintenance"
	"github.com/berthd/berth/server/internal/fleet/margin"
	"github.com/berthd/berth/server/internal/fleet/nodeops"
	"github.com/berthd/berth/server/internal/fleet/nodepool"
	"github.com/berthd/berth/server/internal/fleet/rebalancer"
	"github.com/berthd/berth/server/internal/fleet/relief"
	"github.com/berthd/berth/server/internal/fleet/remediation"
	"github.com/berthd/berth/server/internal/metal"
)

// Service is the fleet feature.
type Service struct {
	*feature.Host
	// Ops holds the operations with which the leader's controllers act on nodes.
	Ops nodeops.Ops
	// StorageRisk is that of maintenance and remediation. It must be set before the loops run.
	StorageRisk func(context.Context, *berthv1.Node) string
	Rebalancer  *rebalancer.Controller
	// Capacity needs its Sources and Sample before the loops run.
	Capacity *capacity.Service
	// Margin needs its Pending before the first call is served.
	Margin *margin.Guard
	// Checks needs its Volumes before the loops run.
	Checks    *clustercheck.Controller
	plan      func() rebalancer.Loop
	incidents *remediation.Records
	repairs   *remediation.Controller
	relief    *relief.Controller
}

// New returns the feature, and starts nothing. plan returns the plan loop of the leader's current term.
func New(h *feature.Host, machines *metal.Controller, plan func() rebalancer.Loop) *Service {
	a := &Service{Host: h, plan: plan, Checks: &clustercheck.Controller{Host: h}, Capacity: capacity.New(h)}
	a.Margin = &margin.Guard{Store: h.Store, Measured: h.Telemetry}
	a.Ops = nodeops.Ops{Store: h.Store, Propose: h.Proposer, Send: a.sendHostAction}
	a.Rebalancer, a.incidents = rebalancer.New(a.Ops, h.Log), &remediation.Records{Ops: a.Ops}
	a.repairs = &remediation.Controller{Records: a.incidents, Machines: machines, Decrypt: h.Keyring.Decrypt, Raft: h.Core.RaftStatus, Check: a.Checks.Require, Log: h.Log}
	a.relief = &relief.Controller{Memory: h.Telemetry.Memory}
	a.repairs.HostRisk = a.hostRisk
	return a
}

// Feature declares the feature.
func (a *Service) Feature() feature.Feature {
	return feature.Feature{
		Health: a.health(),

		Permissions: permissions,
		Register: func(r grpc.ServiceRegistrar) {
			berthv1.RegisterIncidentServiceServer(r, incidentService{a: a})
			berthv1.RegisterCapacityServiceServer(r, a.Capacity)
		},
		Admission: []feature.Step{{Phase: feature.Finish, On: margin.Operations, Run: a.Margin.Admit}},
		Loops: map[string]func(context.Context){
			"maintenance": func(ctx context.Context) {
				maintenance.Run(ctx, maintenance.Config{
					Leader: a.Leader(), Ops: a.Ops, Raft: a.Core.RaftStatus, Admit: a.admitMaintenanceJob, Check: a.Checks.Require, HostRisk: a.hostRisk,
				})
			},
			"capacity":        a.Capacity.Run,
			"cluster-checks":  a.Checks.Run,
			"memory-relief":   func(ctx context.Context) { a.relief.Run(ctx, a.Leader(), a.plan()) },
			"node-conditions": func(ctx context.Context) { conditions.Controller(a.Leader()).Run(ctx) },
			"node-pools":      func(ctx context.Context) { nodepool.Run(ctx, a.Leader(), a.Telemetry) },
			"rebalancing":     func(ctx context.Context) { a.Rebalancer.Run(ctx, a.plan()) },
			"repairs":         a.repairs.Run,
			"telemetry":       a.Telemetry.Lead,
		},
		Metrics: []prometheus.Collector{a.Rebalancer, a.repairs, conditions.Collector(a.leaderNodes), nodepool.Collector(a.leaderView)},
		LeaderMetrics: func(view *state.View, _ func(string) bool) []prometheus.Collector {
			return []prometheus.Collector{maintenance.Collector(view), a.Capacity.Collector()}
		},
	}
}

// admitMaintenanceJob checks the stored job instead of its child, because owned jobs do not count
// against max_count and are exempt from image policies.
func (a *Service) admitMaintenanceJob(ctx context.Context, parent *berthv1.Job) (*berthv1.Job, error) {
	sub := &feature.Submission{Op: feature.OpLaunch, View: a.Store.View(), Job: parent}
	err := a.Core.Admit(ctx, sub)
	return sub.Job, feature.FirstCause(err)
}

// leaderView returns the state on the leader, and nil on a follower.
func (a *Service) leaderView() *state.View {
	if !a.Leadership.IsLeader() {
		return nil
	}
	return a.Store.View()
}

// leaderNodes returns the nodes on the leader, and nil on a follower.
func (a *Service) leaderNodes() iter.Seq[*berthv1.Node] {
	if view := a.leaderView(); view != nil {
		return view.Nodes("")
	}
	return nil
}
