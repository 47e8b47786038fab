# Example alerting rules for one Berth cluster. See docs/operate/monitoring.md.
groups:
  - name: berth
    rules:
      - alert: BerthNoLeader
        expr: sum(berth_leader) != 1 or absent(berth_leader)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The cluster has no leader, so no work is placed. Running tasks are unaffected.

      - alert: BerthFrequentElections
        expr: sum(increase(berth_raft_elections_won_total[15m])) > 3
        labels: { severity: warning }
        annotations:
          summary: Leadership changes often. Check the servers' disks and network.

      - alert: BerthServerUnresponsive
        expr: max(berth_raft_peers_unresponsive) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: A server does not answer the leader. Run berth operator raft list before restarting another.

      - alert: BerthNodeNotReady
        expr: max by (node) (berth_node_ready) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Node {{ $labels.node }} is not ready.

      - alert: BerthMassOutage
        expr: max(berth_plan_nodes_deferred) > 0
        labels: { severity: critical }
        annotations:
          summary: Many nodes went silent at once, so replacement is slowed down. Check the network.

      - alert: BerthPanic
        expr: increase(berth_panics_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} recovered from a panic in {{ $labels.component }}. Its log has the stack."

      - alert: BerthPoolNearlyFull
        expr: sum by (pool, resource) (berth_node_allocated) / sum by (pool, resource) (berth_node_capacity) > 0.9
        for: 30m
        labels: { severity: info }
        annotations:
          summary: Over 90% of {{ $labels.resource }} in pool {{ $labels.pool }} is allocated.

      - alert: BerthJobsFailing
        expr: max(berth_jobs_failing) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Jobs have failed instances that were not replaced. The console's overview lists them.

      - alert: BerthJobUnhealthy
        expr: max by (namespace, workload) (berth_job_health{health=~"crash-looping|degraded"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Job {{ $labels.workload }} in namespace {{ $labels.namespace }} is unhealthy. Run berth status for the reason.

      - alert: BerthJobsBlocked
        expr: max(berth_plan_jobs_blocked) > 0
        for: 30m
        labels: { severity: info }
        annotations:
          summary: Jobs are waiting for capacity. Run berth queue for the reasons.

      - alert: BerthHostLowMemory
        expr: berth_host_memory_available_bytes / berth_host_memory_bytes < 0.05
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Host {{ $labels.instance }} has less than 5% of its memory available.

      - alert: BerthDeviceUnhealthy
        expr: berth_device_healthy == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Device {{ $labels.id }} on {{ $labels.instance }} is unhealthy.

      - alert: BerthGPUHot
        expr: berth_device_temperature_celsius > 85
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: GPU {{ $labels.id }} on {{ $labels.instance }} is above 85 °C.

      - alert: BerthAutoscalerAtMax
        expr: berth_autoscaler_at_max == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: Group {{ $labels.group }} of job {{ $labels.namespace }}/{{ $labels.workload }} needs more instances than its max.

      - alert: BerthAutoscalerMetricsMissing
        expr: berth_autoscaler_metrics_missing == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Group {{ $labels.group }} of job {{ $labels.namespace }}/{{ $labels.workload }} lacks a metric and cannot scale down.

      - alert: BerthAutoscalerRefused
        expr: berth_autoscaler_refused == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Group {{ $labels.group }} of job {{ $labels.namespace }}/{{ $labels.workload }} cannot be scaled; see berth job scale -status.

      - alert: BerthVolumeBackupLate
        expr: berth_volume_backup_overdue_seconds > 3600
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The backup of volume {{ $labels.namespace }}/{{ $labels.volume }} is more than an hour late.

      - alert: BerthVolumeOverSize
        expr: berth_volume_used_bytes > (berth_volume_size_bytes > 0)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The shared volume {{ $labels.namespace }}/{{ $labels.volume }} holds more than its size.

      - alert: BerthBackupTargetNotReady
        expr: berth_resources{kind="backup_target", ready="false"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A backup target is damaged or cannot be reached; see berth get backup_target.

      - alert: BerthClusterBackupNotReady
        expr: berth_resources{kind="cluster_backup", ready="false"} > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: The cluster backup has failed or is incomplete. Run berth get cluster_backup.

      - alert: BerthLoadBalancerDown
        expr: berth_job_instances_ready{workload=~"berth-lb-.+"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Job {{ $labels.namespace }}/{{ $labels.workload }} of a load balancer has no ready replica.

      - alert: BerthLoadBalancerDegraded
        expr: 0 < berth_job_instances_ready{workload=~"berth-lb-.+"} < berth_job_instances_desired
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Job {{ $labels.namespace }}/{{ $labels.workload }} of a load balancer lacks a replica.

      - alert: BerthBGPNotReady
        expr: berth_resources{kind="bgp", ready="false"} > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: A BGP session is down. Run berth get bgp.

      - alert: BerthVPNNotReady
        expr: berth_resources{kind="vpn", ready="false"} > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} VPNs are down or incomplete. Run berth get vpn -A.'

      - alert: BerthNAT64NotReady
        expr: berth_resources{kind="nat64", ready="false"} > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} NAT64 gateways are not ready. Run berth get nat64 -A.'

      - alert: BerthLoadBalancerNotReady
        expr: berth_resources{kind="load_balancer", ready="false"} > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} load balancers are not ready. Run berth get load_balancer -A.'

      - alert: BerthImagePolicyViolated
        expr: berth_image_policy_violating_jobs{mode="enforce"} > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} active jobs violate image policy {{ $labels.policy }}. Run berth image check -A.'

      - alert: BerthIncidentNeedsOperator
        expr: berth_incidents{state=~"stalled|quarantined"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} incidents are {{ $labels.state }}. Run berth incident list.'

      - alert: BerthMaintenanceFailed
        expr: berth_maintenance_state{state="failed"} == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: Maintenance {{ $labels.maintenance }} has stopped at a failure. Run berth node maintain status.

      - alert: BerthIncidentOpen
        expr: berth_incidents{state="open"} > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} faulty nodes are not being repaired. Run berth incident list.'

      - alert: BerthRemediationPaused
        expr: berth_remediation_paused == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Remediation {{ $labels.policy }} is paused. Run berth incident list.

      - alert: BerthCertificateProblem
        expr: berth_certificate_problem == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: A certificate of load balancer {{ $labels.namespace }}/{{ $labels.load_balancer }} is missing, invalid or not renewed. Run berth certificate list.

      - alert: BerthCertificateExpiring
        expr: berth_certificate_expiry_timestamp_seconds{source="secret"} - time() < 14 * 86400 or berth_certificate_expiry_timestamp_seconds - time() < 86400
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: The certificate {{ $labels.name }} of load balancer {{ $labels.namespace }}/{{ $labels.load_balancer }} expires soon.

      - alert: BerthStoragePoolUnhealthy
        expr: berth_storage_pool_healthy == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A node cannot use storage pool {{ $labels.pool }}.

      - alert: BerthStoragePoolFull
        expr: berth_storage_pool_used_bytes > 0.9 * (berth_storage_pool_capacity_bytes > 0)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Storage pool {{ $labels.pool }} is more than 90% full.

      - alert: BerthBestEffortEvictions
        expr: sum by (instance) (increase(berth_best_effort_evictions_total[1h])) > 10
        labels: { severity: warning }
        annotations:
          summary: A node evicts best-effort work often. Lower the limits of its node pool's best_effort block.

      - alert: BerthRebalanceMovesFailing
        expr: sum by (policy) (increase(berth_rebalance_moves_total{result="failed"}[1h])) > 2
        labels: { severity: warning }
        annotations:
          summary: Moves of the rebalancing policy {{ $labels.policy }} fail. Run berth describe rebalance_policy {{ $labels.policy }}.

      - alert: BerthSidecarUpdateFailed
        expr: berth_sidecar_update_failed == 1
        labels: { severity: warning }
        annotations:
          summary: The update of sidecar {{ $labels.sidecar }} has stopped after a failure. Run berth sidecar status {{ $labels.sidecar }}.

      - alert: BerthAdmissionWebhookFailing
        expr: sum by (webhook) (increase(berth_admission_webhook_calls_total{result="failed"}[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: Calls of the admission webhook {{ $labels.webhook }} fail.

      - alert: BerthPeerDown
        expr: berth_peerings{state=~"disconnected|incompatible|ended"} > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} peerings are {{ $labels.state }}. Run berth peer list."

      - alert: BerthNodeCondition
        expr: berth_nodes_with_condition > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The condition {{ $labels.type }} taints {{ $value }} nodes. Run berth node list.

      - alert: BerthNodeConditionWidespread
        expr: berth_nodes_with_widespread_condition > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Most nodes of a pool have the same condition, which is a shared fault or a false alarm.

      - alert: BerthPackUnfinished
        expr: berth_packs{state=~"failed|interrupted"} > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: The last operation on {{ $value }} packs is {{ $labels.state }}. Run berth pack list -A.

      - alert: BerthNodeCheckUnknown
        expr: berth_nodes_with_unknown_condition > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: A check cannot run on {{ $value }} nodes. Run berth node status NODE.

      - alert: BerthKernelCrash
        expr: time() - berth_last_kernel_crash_timestamp_seconds < 3600
        labels: { severity: warning }
        annotations:
          summary: A node's kernel crashed in the last hour. Run berth node crashes.

      - alert: BerthMeshCertificateStale
        expr: berth_mesh_stale_certificates > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The certificates of {{ $value }} proxies on {{ $labels.instance }} are not renewed, and their calls will fail. Check the agent's session.
