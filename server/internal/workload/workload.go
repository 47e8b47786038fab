// Package workload is the server's feature for what acts on jobs besides placement: autoscaling, time shares,
// sidecars, admission webhooks, dependencies, recurring reservations and idle GPUs.
package workload

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/workload/workloadkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/workload/autoscale"
	"github.com/berthd/berth/server/internal/workload/depends"
	"github.com/berthd/berth/server/internal/workload/idlegpu"
	"github.com/berthd/berth/server/internal/workload/recurring"
	"github.com/berthd/berth/server/internal/workload/sidecar"
	"github.com/berthd/berth/server/internal/workload/timeshare"
	"github.com/berthd/berth/server/internal/workload/webhook"
)

// Service is the workload feature.
type Service struct {
	*feature.Host
	Autoscaler *autoscale.Autoscaler
	webhooks   *webhook.Reviewer
}

// New returns the feature, and starts nothing.
func New(h *feature.Host) *Service {
	return &Service{
		Host:       h,
		Autoscaler: autoscale.New(autoscale.Config{Store: h.Store, Telemetry: h.Telemetry, Decrypt: h.Keyring.Decrypt, Log: h.Log, Scale: h.Core.Autoscale}),
		webhooks:   webhook.New(h.Keyring.Decrypt, h.Log, h.Registry),
	}
}

// Feature declares the feature.
func (a *Service) Feature() feature.Feature {
	timeShares := &timeshare.Service{Leader: a.Leader, Telemetry: a.Telemetry, Demand: a.Autoscaler.Demand}
	return feature.Feature{
		Register:    func(r grpc.ServiceRegistrar) { berthv1.RegisterTimeShareServiceServer(r, timeShares) },
		Permissions: permissions,
		Health:      a.health(),

		Loops: map[string]func(context.Context){
			"autoscaler":   a.Autoscaler.Run,
			"idle-gpus":    func(ctx context.Context) { idlegpu.Controller(a.Leader(), a.Telemetry).Run(ctx) },
			"reservations": func(ctx context.Context) { recurring.Controller(a.Leader()).Run(ctx) },
			"sidecars":     func(ctx context.Context) { sidecar.Controller(a.Leader(), a).Run(ctx) },
			"time-shares":  timeShares.Run,
		},
		Admission: []feature.Step{
			{Phase: feature.Inject, On: feature.OpSubmit | feature.OpRevert, Run: injectTasks},
			{Phase: feature.Validate, On: feature.OpSubmit, Run: feature.Refusing(checkMetricsSources)},
			{Phase: feature.Validate, On: feature.OpSubmit, Run: feature.Refusing(func(view *state.View, job *berthv1.Job) error { return depends.Check(view, job) })},
			{Phase: feature.Validate, On: feature.OpSubmit | feature.OpRevert, Run: feature.Refusing(timeshare.CheckJob)},
			{Phase: feature.Limit, On: feature.OpSubmit | feature.OpRevert, Run: addUserNamespaces},
			{Phase: feature.Limit, On: feature.OpSubmit, Run: feature.Refusing(checkIsolation)},
			{Phase: feature.Limit, On: feature.OpAny, Run: feature.Refusing(checkNestedContainers)},
			{Phase: feature.Review, On: feature.OpSubmit | feature.OpRevert | feature.OpLaunch | feature.OpScale, Run: a.callWebhooks},
		},
		Kinds: map[string]feature.KindRules{
			resource.ApplySet.Name:      {Authorize: a.authorizeSet},
			workloadkind.Sidecar.Name:   {Authorize: a.authorizeSidecar},
			workloadkind.TimeShare.Name: {Resolve: timeshare.Resolve},
		},
		Metrics: []prometheus.Collector{a.Autoscaler, recurring.Metrics{Store: a.Store}, sidecar.Collector{Store: a.Store}},
	}
}

// checkMetricsSources refuses a job that queries a source which its namespace may not use.
func checkMetricsSources(view *state.View, job *berthv1.Job) error {
	for _, g := range job.GetGroups() {
		if t := g.GetScaling().Target(berthv1.MetricPrometheus); t != nil {
			if _, err := autoscale.SourceFor(view, job.GetNamespace(), t.SourceName()); err != nil {
				return err
			}
		}
	}
	return nil
}
