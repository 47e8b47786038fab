package besteffort

import "github.com/prometheus/client_golang/prometheus"

var (
	byResource      = []string{"resource"}
	offeredMetric   = prometheus.NewDesc("berth_best_effort_offered", "CPU threads and bytes of memory that the node offers to best-effort work.", byResource, nil)
	grantedMetric   = prometheus.NewDesc("berth_best_effort_granted", "CPU threads and bytes of memory that are granted to best-effort work.", byResource, nil)
	usedMetric      = prometheus.NewDesc("berth_best_effort_used", "CPU threads and bytes of memory that best-effort work uses.", byResource, nil)
	throttledMetric = prometheus.NewDesc("berth_best_effort_throttled", "1 while the node throttles its best-effort work.", nil, nil)
	evictionsMetric = prometheus.NewDesc("berth_best_effort_evictions_total", "Best-effort allocations that were evicted, by the resource that was needed.", byResource, nil)
)

// Describe implements prometheus.Collector.
func (*Governor) Describe(ch chan<- *prometheus.Desc) {
	for _, desc := range []*prometheus.Desc{offeredMetric, grantedMetric, usedMetric, throttledMetric, evictionsMetric} {
		ch <- desc
	}
}

// Collect implements prometheus.Collector. It exports nothing while the governor is dormant.
func (g *Governor) Collect(ch chan<- prometheus.Metric) {
	g.mu.Lock()
	defer g.mu.Unlock()
	d := g.last
	if d == nil {
		return
	}
	offered := amounts{int64(d.offer.GetCpuMilli()), int64(d.offer.GetMemoryMib())}
	for desc, a := range map[*prometheus.Desc]amounts{offeredMetric: offered, grantedMetric: d.granted, usedMetric: d.used} {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(a.cpu)/1000, string(causeCPU))
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(a.memory<<20), string(causeMemory))
	}
	ch <- prometheus.MustNewConstMetric(throttledMetric, prometheus.GaugeValue, float64(min(len(d.offer.GetThrottled()), 1)))
	for _, c := range []cause{causeCPU, causeMemory, causeNode} {
		ch <- prometheus.MustNewConstMetric(evictionsMetric, prometheus.CounterValue, float64(g.evictions[c]), string(c))
	}
}
