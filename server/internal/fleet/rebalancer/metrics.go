package rebalancer

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/internal/fleet/fleetkind"
)

var (
	budgetMetric = prometheus.NewDesc("berth_rebalance_budget_left", "Moves that a rebalancing policy may still start.", []string{"policy"}, nil)
	activeMetric = prometheus.NewDesc("berth_rebalance_moves_active", "Pending and running moves of a rebalancing policy.", []string{"policy"}, nil)
)

// Describe implements prometheus.Collector.
func (c *Controller) Describe(ch chan<- *prometheus.Desc) {
	c.finished.Describe(ch)
	ch <- budgetMetric
	ch <- activeMetric
}

// Collect implements prometheus.Collector. Only the leader reports the gauges.
func (c *Controller) Collect(ch chan<- prometheus.Metric) {
	if c.finished.Collect(ch); !c.leading.Load() {
		return
	}
	for r := range c.ops.Store.View().Resources(fleetkind.RebalancePolicy.Name, "") {
		p := policy{status: fleetkind.RebalanceStatus(r)}
		left := float64(fleetkind.RebalancePolicy.Spec(r).GetMaxMoves()) - float64(p.status.GetBudgetUsed())
		ch <- prometheus.MustNewConstMetric(budgetMetric, prometheus.GaugeValue, max(0, left), r.GetName())
		ch <- prometheus.MustNewConstMetric(activeMetric, prometheus.GaugeValue, float64(len(p.active())), r.GetName())
	}
}
