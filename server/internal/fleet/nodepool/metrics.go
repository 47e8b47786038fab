package nodepool

import (
	"cmp"

	"github.com/prometheus/client_golang/prometheus"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

var (
	ratioMetric     = prometheus.NewDesc("berth_node_pool_vm_cpu_ratio", "Virtual CPUs per hardware thread.", []string{"pool"}, nil)
	offeredMetric   = prometheus.NewDesc("berth_node_pool_best_effort_offered", "CPU threads and bytes of memory that the nodes offer to best-effort work.", []string{"pool", "resource"}, nil)
	throttledMetric = prometheus.NewDesc("berth_node_pool_best_effort_throttled_nodes", "Nodes that throttle their best-effort work.", []string{"pool"}, nil)
)

// Collector exports the node pools of the view that it returns, and nothing if it returns nil.
type Collector func() *state.View

// Describe implements prometheus.Collector.
func (Collector) Describe(ch chan<- *prometheus.Desc) {
	ch <- ratioMetric
	ch <- offeredMetric
	ch <- throttledMetric
}

// Collect implements prometheus.Collector.
func (collect Collector) Collect(ch chan<- prometheus.Metric) {
	view := collect()
	if view == nil {
		return
	}
	gauge := func(desc *prometheus.Desc, value float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, labels...)
	}
	type totals struct{ cpu, memory, throttled float64 }
	pools := map[string]*totals{}
	for name, policy := range policies(view) {
		gauge(ratioMetric, cmp.Or(policy.GetVmCpuRatio(), 1), name)
		if policy.GetBestEffort() != nil {
			pools[name] = &totals{}
		}
	}
	if len(pools) == 0 {
		return
	}
	for n := range view.Nodes("") {
		if t, offer := pools[cmp.Or(n.GetPool(), "default")], n.GetBestEffort(); t != nil && n.GetStatus() == berthv1.Node_ready {
			t.cpu, t.memory = t.cpu+float64(offer.GetCpuMilli())/1000, t.memory+float64(offer.GetMemoryMib()<<20)
			if offer.GetThrottled() != "" {
				t.throttled++
			}
		}
	}
	for name, t := range pools {
		gauge(offeredMetric, t.cpu, name, "cpu")
		gauge(offeredMetric, t.memory, name, "memory")
		gauge(throttledMetric, t.throttled, name)
	}
}
