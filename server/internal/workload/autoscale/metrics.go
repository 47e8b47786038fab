package autoscale

import (
	"github.com/prometheus/client_golang/prometheus"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func describeMetric(name, help string) *prometheus.Desc {
	return prometheus.NewDesc("berth_autoscaler_"+name, help, []string{"namespace", "workload", "group"}, nil) // Prometheus reserves "job"
}

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

var changesMetric = describeMetric("changes_total", "Changes that the autoscaler has made in this leader's term.")

var gauges = map[*prometheus.Desc]func(*berthv1.ScalingDecision) float64{
	describeMetric("count", "Count that the autoscaler has chosen."):        func(d *berthv1.ScalingDecision) float64 { return float64(d.GetCount()) },
	describeMetric("max", "Largest count that is currently allowed."):       func(d *berthv1.ScalingDecision) float64 { return float64(d.GetMax()) },
	describeMetric("at_max", "1 if the load needs more than max."):          func(d *berthv1.ScalingDecision) float64 { return boolValue(d.GetAtMax()) },
	describeMetric("metrics_missing", "1 if a target's metric is unknown."): func(d *berthv1.ScalingDecision) float64 { return boolValue(d.GetMetricsMissing()) },
	describeMetric("refused", "1 if the last change was refused."):          func(d *berthv1.ScalingDecision) float64 { return boolValue(d.GetRefused() != "") },
}

// Describe implements prometheus.Collector.
func (*Autoscaler) Describe(ch chan<- *prometheus.Desc) {
	ch <- changesMetric
	for desc := range gauges {
		ch <- desc
	}
}

// Collect implements prometheus.Collector.
func (a *Autoscaler) Collect(ch chan<- prometheus.Metric) {
	type row struct {
		labels   []string
		decision *berthv1.ScalingDecision
		changes  float64
	}
	a.mu.Lock()
	rows := make([]row, 0, len(a.groups))
	for key, t := range a.groups {
		if t.decision != nil {
			rows = append(rows, row{[]string{key.Namespace, key.Job, key.Name}, t.decision, t.changes})
		}
	}
	a.mu.Unlock()
	for _, r := range rows {
		ch <- prometheus.MustNewConstMetric(changesMetric, prometheus.CounterValue, r.changes, r.labels...)
		for desc, value := range gauges {
			ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value(r.decision), r.labels...)
		}
	}
}
