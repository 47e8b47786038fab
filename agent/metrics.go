package agent

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/berthd/berth/agent/internal/core/runner"
	"github.com/berthd/berth/agent/internal/fleet/telemetry"
	"github.com/berthd/berth/internal/engine/ovn"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/otlp"
	"github.com/berthd/berth/internal/lib/panics"
)

// scrapeTimeout bounds one scrape, so that a hung driver does not hold it open.
const scrapeTimeout = 5 * time.Second

var (
	taskLabels       = []string{"namespace", "workload", "group", "task", "alloc"} // Prometheus reserves "job"
	taskCPUMetric    = prometheus.NewDesc("berth_task_cpu_seconds_total", "CPU time since the task started.", taskLabels, nil)
	taskMemoryMetric = prometheus.NewDesc("berth_task_memory_bytes", "Memory in use, without reclaimable page cache.", taskLabels, nil)
	taskPIDsMetric   = prometheus.NewDesc("berth_task_pids", "Processes and threads of the task.", taskLabels, nil)

	hostCPUMetric       = prometheus.NewDesc("berth_host_cpu_seconds_total", "Time that the host's CPUs were busy.", nil, nil)
	hostMemoryMetric    = prometheus.NewDesc("berth_host_memory_bytes", "Total memory of the host.", nil, nil)
	hostAvailableMetric = prometheus.NewDesc("berth_host_memory_available_bytes", "Memory that is free or reclaimable.", nil, nil)
)

// sampleUsage reports the usage of the node and its allocations until ctx is cancelled.
func (a *Agent) sampleUsage(ctx context.Context) {
	sampler := &telemetry.Sampler{Allocs: a.runner, Devices: a.devices.Stats}
	if a.cfg.Root == "/" { // any other root describes simulated hardware
		sampler.Host = telemetry.ReadHost
	}
	controller.Supervise(ctx, a.log, "telemetry", func(ctx context.Context) error { a.telemetry.Run(ctx, sampler); return nil })
}

// serveMetrics serves /metrics until ctx is cancelled.
func (a *Agent) serveMetrics(ctx context.Context) {
	registry, mux := prometheus.NewRegistry(), http.NewServeMux()
	registry.MustRegister(usageCollector{a.runner}, panics.Collector(panics.Runner, panics.Session, panics.Controller))
	registry.MustRegister(controller.Collectors()...)
	registry.MustRegister(ovn.Restarts, otlp.Items)
	registry.MustRegister(a.pools, a.balancers, a.governor)
	registry.MustRegister(a.sites)
	if a.peers != nil {
		registry.MustRegister(a.peers.Collectors()...)
	}
	if a.cfg.Devices != nil {
		registry.MustRegister(a.devices.Manager)
	}
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{MaxRequestsInFlight: 4}))
	server := &http.Server{Addr: a.cfg.MetricsAddress, Handler: mux, ReadHeaderTimeout: 10 * time.Second}
	defer context.AfterFunc(ctx, func() { _ = server.Close() })()
	if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
		a.log.Error("cannot serve metrics", "error", err)
	}
}

// usageCollector measures the host and its tasks on every scrape.
type usageCollector struct{ runner *runner.Manager }

func (usageCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, desc := range []*prometheus.Desc{taskCPUMetric, taskMemoryMetric, taskPIDsMetric, hostCPUMetric, hostMemoryMetric, hostAvailableMetric} {
		ch <- desc
	}
}

func (c usageCollector) Collect(ch chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), scrapeTimeout)
	defer cancel()
	if host, err := telemetry.ReadHost(ctx); err == nil {
		ch <- prometheus.MustNewConstMetric(hostCPUMetric, prometheus.CounterValue, host.CPUTime.Seconds())
		ch <- prometheus.MustNewConstMetric(hostMemoryMetric, prometheus.GaugeValue, float64(host.MemoryBytes))
		ch <- prometheus.MustNewConstMetric(hostAvailableMetric, prometheus.GaugeValue, float64(host.AvailableBytes))
	}
	for _, alloc := range c.runner.Allocs() {
		stats, _ := c.runner.Stats(ctx, alloc.GetId()) // fails only if the allocation was just deleted
		for _, t := range stats.GetTasks() {
			labels := []string{alloc.GetNamespace(), alloc.GetJob(), alloc.GetGroup(), t.GetTask(), alloc.GetId()}
			ch <- prometheus.MustNewConstMetric(taskCPUMetric, prometheus.CounterValue, t.GetCpuTime().AsDuration().Seconds(), labels...)
			ch <- prometheus.MustNewConstMetric(taskMemoryMetric, prometheus.GaugeValue, float64(t.GetMemoryBytes()), labels...)
			ch <- prometheus.MustNewConstMetric(taskPIDsMetric, prometheus.GaugeValue, float64(t.GetPids()), labels...)
		}
	}
}
