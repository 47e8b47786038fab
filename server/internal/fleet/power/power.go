// Package power adjusts the hosts of a node pool to its need. It powers off spare hosts and wakes them, and borrows
// and returns bare-metal machines.
//
// Every decision compares simulations of the real scheduler (decide.go). A host's progress is in its node's hold, and
// a pool's loans, failures and totals are in one record, so a new leader continues where the previous one stopped.
// Only the idle timers are in memory, and losing them keeps hosts on. Package features runs the controller on the leader.
package power

import (
	"cmp"
	"context"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/lib/controller"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/capacity"
	"github.com/berthd/berth/server/internal/fleet/nodeops"
	"github.com/berthd/berth/server/internal/metal"
)

const (
	// tick is the time between two rounds of a pool, and busyTick that while a host changes its state.
	tick, busyTick = 5 * time.Second, time.Second
	// restFactor limits a pool's rounds to 1/restFactor of one core.
	restFactor = 5
)

// Service is the feature.
type Service struct {
	*feature.Host
	Machines *metal.Service
	Capacity *capacity.Service
	// Gateways returns the IDs of the nodes that routers use.
	Gateways func(*state.View) map[string]bool

	// reports holds the latest *report of each pool, by name.
	reports sync.Map
}

// Feature declares the feature.
func (s *Service) Feature() feature.Feature {
	return feature.Feature{
		Permissions: permissions,
		Register:    func(r grpc.ServiceRegistrar) { berthv1.RegisterPoolPowerServiceServer(r, rpcService{s: s}) },
		Loops:       map[string]func(context.Context){"pool-power": s.run},
		Kinds:       map[string]feature.KindRules{fleetkind.NodePool.Name: {Resolve: resolve}},
		Health:      feature.HealthSource{Find: findProblems},
		LeaderMetrics: func(view *state.View, _ func(string) bool) []prometheus.Collector {
			return []prometheus.Collector{collector{s, view}}
		},
	}
}

func (s *Service) ops() nodeops.Ops { return nodeops.Ops{Store: s.Store, Propose: s.Proposer} }

// run adjusts the pools until ctx is cancelled. It has one worker, so that two pools never wake hosts for the same job.
func (s *Service) run(ctx context.Context) {
	defer s.reports.Clear()
	memories := map[string]*memory{}
	(&controller.Controller[string]{
		Name: "pool-power", Log: s.Log, MaxBackoff: tick,
		Sources: []controller.Source[string]{controllers.Feed[string]{
			Store: s.Store, Tables: []state.Table{state.TableResources},
			All: func(view *state.View, add func(string)) {
				for _, name := range managedPools(view) {
					add(name)
				}
			},
			Changed: func(c *state.Change, add func(string)) {
				if r, _ := c.Item().(*berthv1.Resource); r.GetKind() == fleetkind.NodePool.Name {
					add(r.GetName())
				}
			},
		}.Run},
		Reconcile: func(ctx context.Context, name string) (time.Duration, error) {
			m := cmp.Or(memories[name], &memory{firstRound: time.Now()})
			r := s.newRound(ctx, name, m)
			if r == nil {
				delete(memories, name)
				s.reports.Delete(name)
				return 0, nil
			}
			memories[name] = m
			again, err := r.run(ctx)
			s.reports.Store(name, new(r.report))
			return max(again, restFactor*time.Since(r.now)), err
		},
	}).Run(ctx)
}

// ownerPrefix starts the owner of a pool's holds and jobs.
const ownerPrefix = "node_pool/"

// holder returns the pool that holds a node, or "".
func holder(n *berthv1.Node) string {
	if n.GetHold().GetPower() == nil {
		return ""
	}
	return strings.TrimPrefix(n.GetHold().GetOwner(), ownerPrefix)
}

// policyOf returns the resource of a pool and its spec. Both are nil unless it has a power or a borrow block.
func policyOf(view *state.View, pool string) (*berthv1.Resource, *berthv1.NodePoolPolicy) {
	r := view.Resource(fleetkind.NodePool.Ref("", pool))
	spec := fleetkind.NodePool.Spec(r)
	if r.GetDeleteTime() != nil || spec.GetPower() == nil && spec.GetBorrow() == nil {
		return nil, nil
	}
	return r, spec
}
