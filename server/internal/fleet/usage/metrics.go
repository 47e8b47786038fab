package usage

import (
	"github.com/prometheus/client_golang/prometheus"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var (
	capacityMetric = prometheus.NewDesc("berth_node_capacity",
		"Grantable amount of a resource: cpu in threads, memory in bytes, gpu and vf in devices.", []string{"node", "id", "pool", "resource"}, nil)
	allocatedMetric = prometheus.NewDesc("berth_node_allocated",
		"Granted amount of a resource, in the units of berth_node_capacity.", []string{"node", "id", "pool", "resource"}, nil)
	readyMetric   = prometheus.NewDesc("berth_node_ready", "1 if the node is ready. Absent while it is asleep.", []string{"node", "id", "pool"}, nil)
	failingMetric = prometheus.NewDesc("berth_jobs_failing", "Jobs with failed or unreachable instances that have not been replaced.", nil, nil)
)

// Collector is a prometheus.Collector for the report that the function returns. The function
// returns nil on followers, so that only the leader exports these series.
type Collector func() *Report

// Describe implements prometheus.Collector.
func (Collector) Describe(ch chan<- *prometheus.Desc) {
	for _, desc := range []*prometheus.Desc{capacityMetric, allocatedMetric, readyMetric, failingMetric} {
		ch <- desc
	}
}

// Collect implements prometheus.Collector.
func (c Collector) Collect(ch chan<- prometheus.Metric) {
	report := c()
	if report == nil {
		return
	}
	gauge := func(desc *prometheus.Desc, value float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, labels...)
	}
	gauge(failingMetric, float64(len(report.Fleet.GetFailingJobs())))
	for _, n := range report.Nodes {
		ready := 0.0
		if n.GetStatus() == berthv1.Node_ready {
			ready = 1
		}
		if n.GetStatus() != berthv1.Node_asleep { // alerts take 0 for a failure
			gauge(readyMetric, ready, n.GetName(), n.GetId(), n.GetPool())
		}
		allocated := baseUnits(n.GetAllocated())
		for resource, capacity := range baseUnits(n.GetCapacity()) {
			if capacity > 0 {
				gauge(capacityMetric, capacity, n.GetName(), n.GetId(), n.GetPool(), resource)
				gauge(allocatedMetric, allocated[resource], n.GetName(), n.GetId(), n.GetPool(), resource)
			}
		}
	}
}

func baseUnits(t *berthv1.ResourceTotals) map[string]float64 {
	return map[string]float64{
		"cpu": float64(t.GetCpuMilli()) / 1000, "memory": float64(t.GetMemoryMib() << 20),
		"gpu": float64(t.GetGpuMilli()) / 1000, "vf": float64(t.GetVfMilli()) / 1000,
	}
}
