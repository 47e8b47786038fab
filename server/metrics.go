package server

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/berthd/berth/internal/engine/ovn"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/otlp"
	"github.com/berthd/berth/internal/lib/panics"
)

// registerMetrics adds the server's metrics to /v1/metrics. The API registers its own.
func registerMetrics(s *Server) {
	gauge := func(name, help string, value func() float64) {
		s.metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Namespace: "berth", Name: name, Help: help}, value))
	}
	counter := func(name, help string, value func() float64) {
		s.metrics.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Namespace: "berth", Name: name, Help: help}, value))
	}
	gauge("agent_sessions", "Connected agents that have received their assignments.", func() float64 { return float64(s.dispatch.Sessions()) })
	gauge("nodes", "Nodes in the state.", func() float64 { return float64(s.store.View().NodeCount()) })
	gauge("allocs", "Allocations in the state.", func() float64 { return float64(s.store.View().AllocCount()) })
	gauge("plan_jobs_ready", "Jobs that are waiting to be evaluated, on the leader.", func() float64 { return float64(s.leader.planStats().Ready) })
	gauge("plan_jobs_blocked", "Jobs with instances that cannot be placed, on the leader.", func() float64 { return float64(s.leader.planStats().Blocked) })
	gauge("plan_nodes_deferred", "Nodes of a mass outage whose allocations wait for their turn to be replaced, on the leader.", func() float64 { return float64(s.leader.planStats().Deferred) })
	counter("plan_placed_total", "Placements committed in this leader's term.", func() float64 { return float64(s.leader.planStats().Placed) })
	counter("plan_refused_total", "Placements rejected by the state machine in this term. Always 0 with the built-in scheduler.", func() float64 { return float64(s.leader.planStats().Refused) })
	counter("plan_gang_restarts_total", "Attempts of gangs placed after the first, in this leader's term.", func() float64 { return float64(s.leader.planStats().GangRestarts) })
	gauge("conductors_waiting", "Bare-metal conductors that are waiting for approval, on the leader.", func() float64 { return float64(len(s.trust.WaitingConductors())) })
	if keys := s.cfg.Keys; keys != nil {
		flag := map[bool]float64{true: 1}
		gauge("key_file_wrapped", "1 if a key service wraps this server's key file.", func() float64 { return flag[keys.WrappingStatus().GetWrapped()] })
		gauge("key_service_failing", "1 if this server's last check of its key file and the key service failed.", func() float64 { return flag[keys.WrappingStatus().GetError() != ""] })
	}
	gauge("raft_peers_unresponsive", "Servers that do not answer over Raft, on the leader.", func() float64 { return float64(s.cluster.unresponsivePeers()) })
	counter("raft_log_bytes_total", "Bytes appended to the Raft log.", func() float64 { return float64(s.Stats().LogBytes) })
	counter("raft_log_appends_total", "Appends to the Raft log, each synced once.", func() float64 { return float64(s.Stats().LogAppends) })
	counter("raft_log_entries_total", "Entries appended to the Raft log.", func() float64 { return float64(s.Stats().LogEntries) })
	counter("raft_applied_total", "Entries applied to the state.", func() float64 { return float64(s.Stats().Applied) })
	counter("raft_elections_won_total", "Times that this server became the leader.", func() float64 { return float64(s.Stats().Elections) })
	s.metrics.MustRegister(panics.Collector(panics.API, panics.Session, panics.Scheduler, panics.Machines, panics.Controller))
	s.metrics.MustRegister(controller.Collectors()...)
	s.metrics.MustRegister(ovn.Restarts, otlp.Items)
	s.metrics.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
}
