package manager

import (
	"github.com/prometheus/client_golang/prometheus"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var (
	poolLabels, volumeLabels = []string{"pool"}, []string{"namespace", "volume"}

	poolHealthyMetric  = prometheus.NewDesc("berth_node_pool_healthy", "Whether the node can use the storage pool.", poolLabels, nil)
	poolCapacityMetric = prometheus.NewDesc("berth_node_pool_capacity_bytes", "Capacity of the storage pool, as the node sees it.", poolLabels, nil)
	poolUsedMetric     = prometheus.NewDesc("berth_node_pool_used_bytes", "Space in use in the storage pool, as the node sees it.", poolLabels, nil)
	fsSizeMetric       = prometheus.NewDesc("berth_volume_filesystem_size_bytes", "Size of a volume's mounted filesystem.", volumeLabels, nil)
	fsUsedMetric       = prometheus.NewDesc("berth_volume_filesystem_used_bytes", "Space in use in a volume's mounted filesystem.", volumeLabels, nil)
)

type orderCounter struct{ *prometheus.CounterVec }

func newOrderCounter() *orderCounter {
	opts := prometheus.CounterOpts{Name: "berth_volume_orders_total", Help: "Volume operations that the node has performed."}
	return &orderCounter{prometheus.NewCounterVec(opts, []string{"action", "result"})}
}

func (c *orderCounter) count(action berthv1.VolumeOrder_Action, err error) {
	result := "ok"
	if err != nil {
		result = "error"
	}
	c.WithLabelValues(action.String(), result).Inc()
}

// Describe implements prometheus.Collector.
func (m *Manager) Describe(ch chan<- *prometheus.Desc) {
	m.orders.Describe(ch)
	for _, desc := range []*prometheus.Desc{poolHealthyMetric, poolCapacityMetric, poolUsedMetric, fsSizeMetric, fsUsedMetric} {
		ch <- desc
	}
}

// Collect implements prometheus.Collector. It reports the last measurements, and accesses no pool.
func (m *Manager) Collect(ch chan<- prometheus.Metric) {
	m.orders.Collect(ch)
	var all []prometheus.Metric
	gauge := func(desc *prometheus.Desc, value int64, labels ...string) {
		all = append(all, prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value), labels...))
	}
	m.mu.Lock()
	for name, p := range m.pools {
		if p.problem != "" {
			gauge(poolHealthyMetric, 0, name)
			continue
		}
		gauge(poolHealthyMetric, 1, name)
		if p.usage.Bytes > 0 {
			gauge(poolCapacityMetric, p.usage.Bytes, name)
			gauge(poolUsedMetric, p.usage.Used, name)
		}
	}
	seen := map[[2]string]bool{} // a volume can have two attachments
	for _, w := range m.watches {
		if key := [2]string{w.namespace, w.name}; w.usage.Bytes > 0 && !seen[key] {
			seen[key] = true
			gauge(fsSizeMetric, w.usage.Bytes, w.namespace, w.name)
			gauge(fsUsedMetric, w.usage.Used, w.namespace, w.name)
		}
	}
	m.mu.Unlock()
	for _, metric := range all {
		ch <- metric
	}
}
