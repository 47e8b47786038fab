package capacity

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/failure"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
)

// AddProblems warns of the node pools that are too full to restart the work of a failed host. The other causes of a
// loss, such as local disks or a single server, are choices that a warning would repeat forever.
func (s *Service) AddProblems(ctx context.Context, r *feature.Report) {
	if r.View.NodeCount() < 2 || !s.h.Leadership.IsLeader() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	result, _, err := s.current(ctx)
	if err != nil {
		r.Add(feature.Problem{Kind: "cluster", Check: "failover", Summary: "cannot run the failure check", Cause: err.Error(), NextStep: "see the leader's log"})
	}
	if result == nil {
		r.Incomplete = true
		return
	}
	maintained := map[string]bool{}
	for n := range r.View.HeldNodes() {
		maintained[n.GetPool()] = maintained[n.GetPool()] || n.GetHold().Counts() && strings.HasPrefix(n.GetHold().GetOwner(), berthv1.MaintenanceOwner)
	}
	for pool, short := range result.shortages() {
		if len(short) == 0 {
			continue
		}
		var names []string
		for _, f := range short {
			names = append(names, f.GetName())
		}
		worst := slices.MaxFunc(short, func(a, b *Failure) int { return a.Shortage() - b.Shortage() })
		r.Add(feature.Problem{
			Kind: "node_pool", Name: pool, Check: "failover", Summary: "lacks the capacity to survive the loss of a host", Settling: maintained[pool],
			Cause:    fmt.Sprintf("the other hosts cannot restart all work of %s", resource.Abridge(names)),
			NextStep: "add a host or stop some work; see berth capacity " + worst.GetName(),
		})
	}
}

// shortages returns, for each node pool, the hosts whose work does not come back for lack of capacity.
func (r *Result) shortages() map[string][]*Failure {
	pools := map[string][]*Failure{}
	for _, f := range r.Failures {
		if f.GetNodeId() == "" {
			continue
		}
		short := pools[f.GetNodePool()]
		if f.Shortage() > 0 {
			short = append(short, f)
		}
		pools[f.GetNodePool()] = short
	}
	return pools
}

var (
	failuresMetric = prometheus.NewDesc("berth_capacity_failures", "Hosts and racks by the result of their simulated failure.", []string{"domain", "verdict"}, nil)
	shortMetric    = prometheus.NewDesc("berth_capacity_short_hosts", "Hosts of a node pool whose work would not restart for lack of capacity.", []string{"pool"}, nil)
	timeMetric     = prometheus.NewDesc("berth_capacity_check_timestamp_seconds", "When the last failure check began.", nil, nil)
	costMetric     = prometheus.NewDesc("berth_capacity_check_duration_seconds", "How long the last failure check took.", nil, nil)
)

// Collector returns the metrics of the newest result.
func (s *Service) Collector() prometheus.Collector {
	return prometheus.CollectorFunc(func(ch chan<- prometheus.Metric) {
		result := s.newest()
		if result == nil {
			return
		}
		gauge := func(desc *prometheus.Desc, value float64, labels ...string) {
			ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, labels...)
		}
		counts := map[string]*[3]float64{failure.Host: {}, failure.Rack: {}}
		for _, f := range result.Failures {
			counts[f.GetDomain()][f.GetVerdict()]++
		}
		for domain, byVerdict := range counts {
			for verdict, n := range byVerdict {
				gauge(failuresMetric, n, domain, berthv1.FailureOutcome_Verdict(verdict).String())
			}
		}
		for pool, short := range result.shortages() {
			gauge(shortMetric, float64(len(short)), pool)
		}
		gauge(timeMetric, float64(result.Time.Unix()))
		gauge(costMetric, result.cost.Seconds())
	})
}
