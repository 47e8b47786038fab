# Rules for the Prometheus of each cluster. They reduce its series to those that global.yml federates.
# See docs/operate/clusters.md.
groups:
  - name: berth-region
    rules:
      - { record: region:berth_leader:sum, expr: sum(berth_leader) }
      - { record: region:berth_nodes:count, expr: count(berth_node_ready) }
      - { record: region:berth_node_ready:sum, expr: sum(berth_node_ready) }
      - { record: region:berth_node_capacity:sum, expr: sum by (resource) (berth_node_capacity) }
      - { record: region:berth_node_allocated:sum, expr: sum by (resource) (berth_node_allocated) }
      - { record: region:berth_jobs:sum, expr: sum by (health) (berth_jobs) }
      - { record: region:berth_peer_up:max, expr: max by (peer) (berth_peer_up) }
      - { record: region:berth_peer_round_trip_seconds:max, expr: max by (peer) (berth_peer_round_trip_seconds) }
