package api

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/server/internal/core/state"
)

var resourcesMetric = prometheus.NewDesc("berth_resources", "Resources by kind and readiness.", []string{"kind", "ready"}, nil)

// resourceCollector counts the resources of every kind.
type resourceCollector struct{ view *state.View }

func (resourceCollector) Describe(ch chan<- *prometheus.Desc) { ch <- resourcesMetric }

func (c resourceCollector) Collect(ch chan<- prometheus.Metric) {
	for _, kind := range resource.Kinds() {
		name, counts := kind.About().Name, map[bool]int{true: 0, false: 0}
		for r := range c.view.Resources(name, "") {
			counts[r.Ready()]++
		}
		for ready, n := range counts {
			ch <- prometheus.MustNewConstMetric(resourcesMetric, prometheus.GaugeValue, float64(n), name, strconv.FormatBool(ready))
		}
	}
}
