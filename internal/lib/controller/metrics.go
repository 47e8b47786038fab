package controller

import "github.com/prometheus/client_golang/prometheus"

var (
	labels     = []string{"controller"}
	queueDepth = prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "berth_controller_queue_depth", Help: "Keys that are due and wait for a worker.",
	}, labels)
	errorsTotal = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "berth_controller_errors_total", Help: "Reconciliations that failed or panicked.",
	}, labels)
	restartsTotal = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "berth_controller_restarts_total", Help: "Restarts of a loop or a source of keys after a failure.",
	}, labels)
	durations = prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "berth_controller_reconcile_seconds", Help: "Duration of reconciliations.", Buckets: prometheus.ExponentialBuckets(0.001, 10, 6),
	}, labels)
)

// Collectors returns the metrics of all controllers in the process.
func Collectors() []prometheus.Collector {
	return []prometheus.Collector{queueDepth, errorsTotal, restartsTotal, durations}
}

// metrics holds the series of one controller.
type metrics struct {
	depth    prometheus.Gauge
	errors   prometheus.Counter
	duration prometheus.Observer
}

func metricsOf(name string) metrics {
	return metrics{queueDepth.WithLabelValues(name), errorsTotal.WithLabelValues(name), durations.WithLabelValues(name)}
}
