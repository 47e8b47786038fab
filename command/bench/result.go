package bench

// Result holds the measurements of Plane. Rates are measured from the first submission until the
// last allocation is durable. CPU time is measured until every acknowledgement is durable too.
type Result struct {
	Servers         int     `json:"servers"`
	Nodes           int     `json:"nodes"`
	Jobs            int     `json:"jobs"`
	Allocs          int     `json:"allocs"`
	CPUs            int     `json:"cpus"`
	Seconds         float64 `json:"seconds"`
	AllocsPerSecond float64 `json:"allocs_per_second"`
	JobsPerSecond   float64 `json:"jobs_per_second"`
	SettledSeconds  float64 `json:"all_running_seconds"`
	// CPUPerAlloc covers the servers, and also the agents unless Apart is set. PlacedCPUPerAlloc
	// is the part spent until all allocations are durable.
	CPUPerAlloc       float64 `json:"cpu_us_per_alloc"`
	PlacedCPUPerAlloc float64 `json:"cpu_until_durable_us_per_alloc"`
	AgentsCPUPerAlloc float64 `json:"agents_cpu_us_per_alloc"`
	// AllocsPerCPUSecond is the number of allocations per second of server and agent CPU time, so
	// it does not depend on other load on the host. CPUsUsed is the average number of CPUs in use.
	AllocsPerCPUSecond float64 `json:"allocs_per_cpu_second"`
	CPUsUsed           float64 `json:"cpus_used"`

	Opening Opening `json:"opening"`

	SubmitToDurable  Quantiles `json:"submit_to_durable_ms"`
	SubmitToAgent    Quantiles `json:"submit_to_agent_ms"`
	SmallDurable     Quantiles `json:"small_job_submit_to_durable_ms"`
	SmallLegs        Legs      `json:"small_job_legs_ms"`
	SmallJobs        int       `json:"small_jobs"`
	OneSubmitDurable Quantiles `json:"one_submit_to_durable_ms"`
	OneSubmitToAgent Quantiles `json:"one_submit_to_agent_ms"`
	OneAtLeader      Quantiles `json:"one_submit_to_agent_of_leader_ms"`
	OneAtFollower    Quantiles `json:"one_submit_to_agent_of_follower_ms"`
	OneLegs          Legs      `json:"one_legs_ms"`

	LogBytesPerAlloc  float64 `json:"log_bytes_per_alloc"`
	Syncs             uint64  `json:"syncs"`
	HeapBytesPerAlloc float64 `json:"heap_bytes_per_alloc_and_server"`
	RSSBytes          uint64  `json:"rss_bytes"`
	SnapshotPause     float64 `json:"snapshot_pause_ms"`
	SnapshotSeconds   float64 `json:"snapshot_seconds"`
	SnapshotBytes     int64   `json:"snapshot_bytes"`
	RestoreSeconds    float64 `json:"restore_seconds"`
	FailoverSeconds   float64 `json:"failover_seconds"`
	RestartSeconds    float64 `json:"restart_seconds"`
	DoubleGrants      int     `json:"double_grants"`

	// ReportingNodes have usage in the leader's history. UsageEntries were appended to the Raft log
	// while they reported and nothing else happened. Only CompareUsage sets them.
	ReportingNodes int    `json:"reporting_nodes,omitempty"`
	UsageEntries   uint64 `json:"usage_entries,omitempty"`
}

// Opening is the cost of opening all sessions, which includes one log entry to register each node
// and the delivery of its initial assignments.
type Opening struct {
	Seconds       float64 `json:"seconds"`
	CPUPerSession float64 `json:"cpu_us_per_session"`        // all servers
	HeapPerNode   float64 `json:"heap_bytes_per_node"`       // all servers
	AgentsCPU     float64 `json:"agents_cpu_us_per_session"` // simulated agents
}
