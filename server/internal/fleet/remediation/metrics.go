package remediation

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var (
	incidentsMetric = prometheus.NewDesc("berth_incidents", "Stored incidents by state.", []string{"state"}, nil)
	stepsMetric     = prometheus.NewDesc("berth_incident_steps", "Finished steps of the stored incidents.", []string{"action", "result"}, nil)
	recoveryMetric  = prometheus.NewDesc("berth_incident_mean_recovery_seconds", "Mean time to recover of the stored, resolved incidents.", nil, nil)
	pausedMetric    = prometheus.NewDesc("berth_remediation_paused", "1 if a remediation policy starts no step.", []string{"policy"}, nil)
)

// Describe implements prometheus.Collector.
func (c *Controller) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{incidentsMetric, stepsMetric, recoveryMetric, pausedMetric} {
		ch <- d
	}
}

// Collect implements prometheus.Collector. Only the leader reports.
func (c *Controller) Collect(ch chan<- prometheus.Metric) {
	latest := c.latest.Load()
	if latest == nil {
		return
	}
	gauge := func(d *prometheus.Desc, value float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
	view, states, steps, seconds := c.Records.Ops.Store.View(), map[berthv1.Incident_State]float64{}, map[[2]string]float64{}, 0.0
	for _, in := range c.Records.All(view) {
		states[in.GetState()]++
		seconds += in.GetTimeToRecover().AsDuration().Seconds()
		for _, s := range in.GetSteps() {
			if s.GetFinishTime() != nil {
				steps[[2]string{s.GetStep().GetAction(), map[bool]string{true: "done", false: "failed"}[s.GetError() == ""]}]++
			}
		}
	}
	for number, name := range berthv1.Incident_State_name {
		gauge(incidentsMetric, states[berthv1.Incident_State(number)], name)
	}
	for labels, n := range steps {
		gauge(stepsMetric, n, labels[:]...)
	}
	if n := states[berthv1.Incident_resolved]; n > 0 {
		gauge(recoveryMetric, seconds/n)
	}
	for r := range view.Resources(fleetkind.Remediation.Name, "") {
		gauge(pausedMetric, map[bool]float64{true: 1}[latest.Paused[r.GetName()] != ""], r.GetName())
	}
}
