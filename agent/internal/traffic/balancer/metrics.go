package balancer

import (
	"github.com/prometheus/client_golang/prometheus"
)

type metrics struct {
	requests, latency, responses, connections *prometheus.CounterVec
	active, held                              *prometheus.GaugeVec
}

// meshMetrics describe the replicas that have an identity.
type meshMetrics struct {
	denied *prometheus.CounterVec
	stale  prometheus.GaugeFunc
}

func (m *Manager) newMeshMetrics() meshMetrics {
	return meshMetrics{
		denied: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "berth_mesh_denied_total", Help: "Calls that no rule of the service's policy allows."},
			[]string{"namespace", "workload", "alloc", "service", "mode"}),
		stale: prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "berth_mesh_stale_certificates", Help: "Proxies whose X.509 identity has less than a quarter of its lifetime left.",
		}, m.staleCertificates),
	}
}

// newMetrics returns metrics whose names have a prefix. owner is the label of a replica's name.
func newMetrics(prefix, owner string) *metrics {
	labels := func(more ...string) []string { return append([]string{"namespace", owner, "alloc"}, more...) }
	counter := func(name, help string, more ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: prefix + name, Help: help}, labels(more...))
	}
	gauge := func(name, help string) *prometheus.GaugeVec {
		return prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: prefix + name, Help: help}, labels("service"))
	}
	return &metrics{
		requests:    counter("_requests_total", "Finished requests to instances, by status class, error or tcp.", "service", "code"),
		latency:     counter("_response_seconds_total", "Estimated sum of the instances' response times.", "service"),
		responses:   counter("_listener_responses_total", "Responses to clients, including the proxy's own.", "listener", "code"),
		connections: counter("_listener_connections_total", "Accepted connections.", "listener"),
		active:      gauge("_active_requests", "Requests in progress, including held and queued ones."),
		held:        gauge("_held_requests", "Requests that wait for a ready instance."),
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

func (m *Manager) vectors() []*prometheus.MetricVec {
	return append(append(m.metrics.vectors(), m.sidecarMetrics.vectors()...), m.mesh.denied.MetricVec)
}

// deleteMetrics deletes the series of a replica.
func (m *Manager) deleteMetrics(allocID string) {
	for _, v := range m.vectors() {
		v.DeletePartialMatch(prometheus.Labels{"alloc": allocID})
	}
}

// Describe implements prometheus.Collector.
func (m *Manager) Describe(ch chan<- *prometheus.Desc) {
	for _, v := range m.vectors() {
		v.Describe(ch)
	}
	m.mesh.stale.Describe(ch)
}

// Collect implements prometheus.Collector.
func (m *Manager) Collect(ch chan<- prometheus.Metric) {
	for _, v := range m.vectors() {
		v.Collect(ch)
	}
	m.mesh.stale.Collect(ch)
}
