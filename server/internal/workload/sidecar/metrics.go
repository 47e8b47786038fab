package sidecar

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/internal/workload/workloadkind"
	"github.com/berthd/berth/server/internal/core/state"
)

var (
	jobsMetric   = prometheus.NewDesc("berth_sidecar_jobs", "Jobs that a sidecar affects, by the state of their update.", []string{"sidecar", "state"}, nil)
	failedMetric = prometheus.NewDesc("berth_sidecar_update_failed", "1 if a sidecar's update has stopped after a failure.", []string{"sidecar"}, nil)
)

// Collector reports the status of every sidecar.
type Collector struct{ Store *state.Store }

// Describe implements prometheus.Collector.
func (Collector) Describe(ch chan<- *prometheus.Desc) {
	ch <- jobsMetric
	ch <- failedMetric
}

// Collect implements prometheus.Collector.
func (c Collector) Collect(ch chan<- prometheus.Metric) {
	for r := range c.Store.View().Resources(workloadkind.Sidecar.Name, "") {
		s, failed := workloadkind.SidecarStatus(r), 0.0
		for state, n := range map[string]uint32{
			workloadkind.SidecarCurrent: s.GetCurrent(), workloadkind.SidecarUpdating: s.GetUpdating(), workloadkind.SidecarQueued: s.GetQueued(), workloadkind.SidecarBlocked: s.GetBlocked(),
		} {
			ch <- prometheus.MustNewConstMetric(jobsMetric, prometheus.GaugeValue, float64(n), r.GetName(), state)
		}
		if s.GetFailure() != "" {
			failed = 1
		}
		ch <- prometheus.MustNewConstMetric(failedMetric, prometheus.GaugeValue, failed, r.GetName())
	}
}
