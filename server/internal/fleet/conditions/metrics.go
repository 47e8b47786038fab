package conditions

import (
	"iter"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var (
	conditionMetric  = prometheus.NewDesc("berth_node_condition", "1 for each condition of a node.", []string{"node", "node_id", "pool", "type", "stops_placement"}, nil)
	taintedMetric    = prometheus.NewDesc("berth_nodes_with_condition", "Nodes that have a condition that stops placement.", []string{"type"}, nil)
	widespreadMetric = prometheus.NewDesc("berth_nodes_with_widespread_condition", "Nodes that share a condition with most of their pool.", nil, nil)
	unknownMetric    = prometheus.NewDesc("berth_nodes_with_unknown_condition", "Nodes on which a check cannot run.", nil, nil)
	crashMetric      = prometheus.NewDesc("berth_last_kernel_crash_timestamp_seconds", "Time of the latest kernel crash of any node, or 0.", nil, nil)
)

// Collector exports the conditions of the nodes that it returns, and nothing if it returns nil.
type Collector func() iter.Seq[*berthv1.Node]

// Describe implements prometheus.Collector.
func (Collector) Describe(ch chan<- *prometheus.Desc) {
	for _, desc := range []*prometheus.Desc{conditionMetric, taintedMetric, widespreadMetric, unknownMetric, crashMetric} {
		ch <- desc
	}
}

// Collect implements prometheus.Collector.
func (collect Collector) Collect(ch chan<- prometheus.Metric) {
	nodes := collect()
	if nodes == nil {
		return
	}
	gauge := func(desc *prometheus.Desc, value int64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value), labels...)
	}
	tainted := map[string]int64{}
	for _, name := range berthv1.BuiltinConditions() {
		tainted[name] = 0
	}
	var widespread, unknown, crash int64
	for n := range nodes {
		for _, c := range n.GetConditions() {
			if n.Condition(c.GetType()) != c {
				continue // a duplicate series would fail the whole scrape
			}
			gauge(conditionMetric, 1, n.GetName(), n.GetId(), n.GetPool(), c.GetType(), strconv.FormatBool(c.GetStopsPlacement()))
			if c.GetStopsPlacement() {
				tainted[c.GetType()]++
			}
		}
		if len(n.ServerConditions().GetWidespread()) > 0 {
			widespread++
		}
		if len(n.GetUnknownConditions()) > 0 {
			unknown++
		}
		for _, c := range n.GetCrashes() {
			crash = max(crash, c.GetTime().GetSeconds())
		}
	}
	for name, count := range tainted {
		gauge(taintedMetric, count, name)
	}
	gauge(widespreadMetric, widespread)
	gauge(unknownMetric, unknown)
	gauge(crashMetric, crash)
}
