package balancer

import (
	"github.com/prometheus/client_golang/prometheus"
)

type metrics struct {
	requests, latency, responses, connections *prometheus.CounterVec
	active, held                              *prometheus.GaugeVec
}

func newMetrics() *metrics {
	labels := func(more ...string) []string { return append([]string{"namespace", "load_balancer", "alloc"}, more...) }
	counter := func(name, help string, more ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels(more...))
	}
	gauge := func(name, help string) *prometheus.GaugeVec {
		return prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: name, Help: help}, labels("service"))
	}
	return &metrics{
		requests:    counter("berth_lb_requests_total", "Finished requests to instances, by status class, error or tcp.", "service", "code"),
		latency:     counter("berth_lb_response_seconds_total", "Estimated sum of the instances' response times.", "service"),
		responses:   counter("berth_lb_listener_responses_total", "Responses to clients, including the load balancer's own.", "listener", "code"),
		connections: counter("berth_lb_listener_connections_total", "Accepted connections.", "listener"),
		active:      gauge("berth_lb_active_requests", "Requests in progress, including held and queued ones."),
		held:        gauge("berth_lb_held_requests", "Requests that wait for a ready instance."),
	}
}

func (r *replica) labels(more ...string) []string {
	return append([]string{r.namespace, r.name, r.id}, more...)
}

func (m *metrics) vectors() []*prometheus.MetricVec {
	return []*prometheus.MetricVec{
		m.requests.MetricVec, m.latency.MetricVec, m.responses.MetricVec, m.connections.MetricVec, m.active.MetricVec, m.held.MetricVec,
	}
}

// delete deletes the series of a replica.
func (m *metrics) delete(allocID string) {
	for _, v := range m.vectors() {
		v.DeletePartialMatch(prometheus.Labels{"alloc": allocID})
	}
}

// Describe implements prometheus.Collector.
func (m *Manager) Describe(ch chan<- *prometheus.Desc) {
	for _, v := range m.metrics.vectors() {
		v.Describe(ch)
	}
}

// Collect implements prometheus.Collector.
func (m *Manager) Collect(ch chan<- prometheus.Metric) {
	for _, v := range m.metrics.vectors() {
		v.Collect(ch)
	}
}
