package api

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/server/internal/fleet/usage"
)

// metrics holds the API's own metrics.
type metrics struct {
	calls    *prometheus.CounterVec
	seconds  *prometheus.HistogramVec
	inFlight *prometheus.GaugeVec
}

func newMetrics(registry *prometheus.Registry, a *API) (*metrics, error) {
	m := &metrics{
		calls: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "berth_api_calls_total",
			Help: "Completed calls by method and error kind, which is empty on success.",
		}, []string{"method", "problem"}),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "berth_api_call_seconds",
			Help:    "Duration of non-blocking unary calls.",
			Buckets: []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30},
		}, []string{"method"}),
		inFlight: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "berth_api_calls_in_flight",
			Help: "Calls in flight by method, including streams and blocking queries.",
		}, []string{"method"}),
	}
	leader := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "berth_leader", Help: "1 if this server is the leader.",
	}, func() float64 {
		if a.leadership.IsLeader() {
			return 1
		}
		return 0
	})
	revision := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "berth_revision", Help: "Revision of this server's state.",
	}, func() float64 { return float64(a.store.Revision()) })
	contact := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "berth_leader_last_contact_seconds", Help: "Time since the last contact with the leader; 0 on the leader.",
	}, func() float64 { return a.leadership.LastContact().Seconds() })
	for _, c := range []prometheus.Collector{m.calls, m.seconds, m.inFlight, leader, revision, contact, usage.Collector(a.leaderUsage)} {
		if err := registry.Register(c); err != nil {
			return nil, err
		}
	}
	return m, nil
}
