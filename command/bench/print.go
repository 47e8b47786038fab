package bench

import (
	"fmt"
	"strings"
)

// lineWriter returns a function that writes one labelled measurement to b.
func lineWriter(b *strings.Builder) func(name, format string, args ...any) {
	return func(name, format string, args ...any) {
		fmt.Fprintf(b, "%-24s %s\n", name, fmt.Sprintf(format, args...))
	}
}

// String formats the result as text.
func (r *Result) String() string {
	var b strings.Builder
	line := lineWriter(&b)
	line("cluster", "%d servers, %d nodes, on %d CPUs", r.Servers, r.Nodes, r.CPUs)
	o := r.Opening
	line("sessions", "opened in %.2f s; per session: %.0f us server CPU, %.0f us agent CPU, %.1f KiB heap on all servers", o.Seconds, o.CPUPerSession, o.AgentsCPU, o.HeapPerNode/1024)
	line("placed", "%d allocations of %d jobs in %.2f s; all running after %.2f s", r.Allocs, r.Jobs, r.Seconds, r.SettledSeconds)
	line("rate", "%.0f durable allocations/s, %.0f jobs/s", r.AllocsPerSecond, r.JobsPerSecond)
	line("CPU, servers", "%.1f us per allocation on all servers, including the load generator; %.1f us until durable", r.CPUPerAlloc, r.PlacedCPUPerAlloc)
	line("CPU, simulated agents", "%.1f us per allocation", r.AgentsCPUPerAlloc)
	line("rate per CPU-second", "%.0f durable allocations; %.1f of %d CPUs used", r.AllocsPerCPUSecond, r.CPUsUsed, r.CPUs)
	line("submit to durable", "p50 %.1f ms, p99 %.1f ms under load; p50 %.1f ms, p99 %.1f ms idle",
		r.SubmitToDurable.P50, r.SubmitToDurable.P99, r.OneSubmitDurable.P50, r.OneSubmitDurable.P99)
	line("submit to agent", "p50 %.1f ms, p99 %.1f ms under load; p50 %.1f ms, p99 %.1f ms idle",
		r.SubmitToAgent.P50, r.SubmitToAgent.P99, r.OneSubmitToAgent.P50, r.OneSubmitToAgent.P99)
	line("  idle, by session", "leader p50 %.1f ms, p99 %.1f ms; follower p50 %.1f ms, p99 %.1f ms",
		r.OneAtLeader.P50, r.OneAtLeader.P99, r.OneAtFollower.P50, r.OneAtFollower.P99)
	line("  breakdown, p50 (p99)", "%s", &r.OneLegs)
	line("small job under load", "durable p50 %.1f ms, p99 %.1f ms over %d one-allocation jobs", r.SmallDurable.P50, r.SmallDurable.P99, r.SmallJobs)
	line("  breakdown, p50 (p99)", "%s", &r.SmallLegs)
	line("Raft log", "%.1f bytes per allocation, %d syncs on the leader", r.LogBytesPerAlloc, r.Syncs)
	line("memory", "%.0f bytes of heap per allocation and server; %.0f MiB resident in total", r.HeapBytesPerAlloc, float64(r.RSSBytes)/(1<<20))
	line("snapshot", "pause %.3f ms; %.1f MiB written in %.2f s, restored in %.2f s", r.SnapshotPause, float64(r.SnapshotBytes)/(1<<20), r.SnapshotSeconds, r.RestoreSeconds)
	line("failover", "the agents of a stopped server resynchronized in %.2f s", r.FailoverSeconds)
	line("restart", "a restarted server caught up in %.2f s", r.RestartSeconds)
	line("double grants", "%d", r.DoubleGrants)
	return b.String()
}

// String formats the breakdown as text.
func (l *Legs) String() string {
	return fmt.Sprintf("to leader %.1f (%.1f) ms, commit %.1f (%.1f), placement %.1f (%.1f), to agent %.1f (%.1f)",
		l.ToLeader.P50, l.ToLeader.P99, l.Registered.P50, l.Registered.P99, l.Placed.P50, l.Placed.P99, l.ToAgent.P50, l.ToAgent.P99)
}

// String formats the result as text.
func (r *AgentResult) String() string {
	var b strings.Builder
	line := lineWriter(&b)
	const mib = 1 << 20
	line("agent, idle", "%.1f MiB resident, %.1f MiB private, on %d CPUs", float64(r.IdleRSSBytes)/mib, float64(r.IdlePrivateBytes)/mib, r.CPUs)
	line("submit to running", "p50 %.1f ms, p99 %.1f ms over %d one-task jobs", r.SubmitToRunning.P50, r.SubmitToRunning.P99, r.Single)
	line("one job", "%d tasks running after %.2f s; %.1f ms of CPU per task, including cleanup", r.Tasks, r.AllRunning/1000, r.CPUPerTask)
	line("per sleeping task", "%.2f MiB, %.2f extra processes, over %d tasks", float64(r.MemoryPerTask)/mib, r.ProcessesPerTask, r.Sleeping)
	line("CPU", "%.4f cores for the agent and its shims while %d tasks sleep", r.SleepingCPU, r.Sleeping)
	return b.String()
}

// String formats the result as text.
func (r *DispatchResult) String() string {
	var b strings.Builder
	line := lineWriter(&b)
	line("dispatched", "%d runs in %.1f s, %.0f/s, on %d CPUs", r.Runs, r.Dispatched, float64(r.Runs)/r.Dispatched, r.CPUs)
	line("finished", "after %.1f s, %.0f/s; each ran once", r.Over, float64(r.Runs)/r.Over)
	line("garbage-collected", "%.1f s after the purge; nothing is left", r.Forgotten)
	line("CPU", "per run: %.1f ms server, %.1f ms agent and task", r.ServerCPU, r.AgentCPU)
	return b.String()
}
