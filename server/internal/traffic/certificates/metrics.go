package certificates

import (
	"fmt"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/upgradecheck"
)

var (
	metricLabels  = []string{"namespace", "load_balancer", "listener", "source", "name"}
	expiryMetric  = prometheus.NewDesc("berth_certificate_expiry_timestamp_seconds", "Time at which a load balancer's certificate expires.", metricLabels, nil)
	problemMetric = prometheus.NewDesc("berth_certificate_problem", "1 if a certificate is missing, invalid or cannot be renewed.", metricLabels, nil)
)

// Collector returns the metrics of the certificates in the namespaces that mayRead accepts.
func Collector(view *state.View, mayRead func(namespace string) bool) prometheus.Collector {
	return prometheus.CollectorFunc(func(ch chan<- prometheus.Metric) {
		for r := range view.Resources(traffickind.LoadBalancer.Name, "") {
			if !mayRead(r.GetNamespace()) {
				continue
			}
			for _, c := range traffickind.LoadBalancerStatus(r).GetCertificates() {
				labels, failing := []string{r.GetNamespace(), r.GetName(), c.GetListener(), c.GetSource(), c.GetName()}, 0.0
				if c.GetProblem() != "" {
					failing = 1
				}
				ch <- prometheus.MustNewConstMetric(problemMetric, prometheus.GaugeValue, failing, labels...)
				if t := c.GetExpireTime(); t != nil {
					ch <- prometheus.MustNewConstMetric(expiryMetric, prometheus.GaugeValue, float64(t.GetSeconds()), labels...)
				}
			}
		}
	})
}

// Deadlines returns the expiry times of the load balancers' certificates.
func Deadlines(view *state.View) (all []upgradecheck.Deadline) {
	for r := range view.Resources(traffickind.LoadBalancer.Name, "") {
		for _, c := range traffickind.LoadBalancerStatus(r).GetCertificates() {
			if c.GetExpireTime() != nil {
				all = append(all, upgradecheck.Deadline{
					Subject: fmt.Sprintf("a certificate of load balancer %s/%s", r.GetNamespace(), r.GetName()), Time: c.GetExpireTime().AsTime(),
					Remedy: fmt.Sprintf("see berth describe -n %s load_balancer %s", r.GetNamespace(), r.GetName()),
				})
			}
		}
	}
	return all
}
