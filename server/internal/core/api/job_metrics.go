package api

import (
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/security/acl"
)

// The label for a job's name is "workload", because Prometheus reserves "job".
var (
	jobsMetric       = prometheus.NewDesc("berth_jobs", "Jobs by health.", []string{"health"}, nil)
	jobHealthMetric  = prometheus.NewDesc("berth_job_health", "1 for the current health of a job.", []string{"namespace", "workload", "health"}, nil)
	jobReadyMetric   = prometheus.NewDesc("berth_job_instances_ready", "Ready instances of a job.", []string{"namespace", "workload"}, nil)
	jobStandbyMetric = prometheus.NewDesc("berth_job_instances_standby", "Warm standby instances of a job that wants any.", []string{"namespace", "workload"}, nil)
	jobDesiredMetric = prometheus.NewDesc("berth_job_instances_desired", "Desired instances of a job.", []string{"namespace", "workload"}, nil)
)

// serveMetrics serves the registered metrics and, on the leader, the health of jobs and resources.
func (a *API) serveMetrics(w http.ResponseWriter, r *http.Request) {
	jobs := prometheus.NewRegistry()
	if a.leadership.IsLeader() {
		view, allowed := a.store.View(), rpc.PermissionsOf(r.Context())
		jobs.MustRegister(jobCollector{a, allowed}, resourceCollector{view})
		for _, f := range a.features.All {
			if f.LeaderMetrics == nil {
				continue
			}
			for _, c := range f.LeaderMetrics(view, func(namespace string) bool { return allowed.Allows(acl.Read, namespace) }) {
				jobs.MustRegister(unchecked{c})
			}
		}
	}
	promhttp.HandlerFor(prometheus.Gatherers{a.registry, jobs}, promhttp.HandlerOpts{}).ServeHTTP(w, r)
}

// jobCollector counts all jobs by health. It names only the jobs that the caller may read, and
// omits stopped jobs and the runs of parent jobs to bound the number of series.
type jobCollector struct {
	a       *API
	allowed acl.Permissions
}

func (jobCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, desc := range []*prometheus.Desc{jobsMetric, jobHealthMetric, jobReadyMetric, jobDesiredMetric, jobStandbyMetric} {
		ch <- desc
	}
}

func (c jobCollector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(desc *prometheus.Desc, value uint32, labels ...string) {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value), labels...)
	}
	view, counts := c.a.store.View(), map[string]uint32{}
	for job := range view.Jobs("", "") {
		_, health := c.a.health.of(view, job)
		counts[health.GetState()]++
		if job.GetParent() == "" && !job.GetStopped() && visible(c.allowed, job) {
			gauge(jobHealthMetric, 1, job.GetNamespace(), job.GetName(), health.GetState())
			gauge(jobReadyMetric, health.GetReady(), job.GetNamespace(), job.GetName())
			gauge(jobDesiredMetric, health.GetDesired(), job.GetNamespace(), job.GetName())
			if health.GetDesiredStandby() > 0 {
				gauge(jobStandbyMetric, health.GetStandby(), job.GetNamespace(), job.GetName())
			}
		}
	}
	for _, s := range []string{
		berthv1.JobHealthy, berthv1.JobStarting, berthv1.JobRestoring, berthv1.JobDegraded, berthv1.JobCrashLooping,
		berthv1.JobWaiting, berthv1.JobFailed, berthv1.JobComplete, berthv1.JobHealthStopped,
	} {
		gauge(jobsMetric, counts[s], s)
	}
}

// unchecked keeps a registry from collecting the metrics a second time to learn their names.
type unchecked struct{ prometheus.Collector }

func (unchecked) Describe(chan<- *prometheus.Desc) {}
