# Configuration of a Prometheus that federates those of several clusters. Each of them loads region.yml,
# and sets the external label "region". See docs/operate/clusters.md.
global:
  scrape_interval: 30s
scrape_configs:
  - job_name: berth-regions
    honor_labels: true
    metrics_path: /federate
    params:
      "match[]": ['{__name__=~"region:berth_.+"}', 'ALERTS{alertname=~"Berth.+"}']
    static_configs:
      - { targets: ["prometheus.eu.example.com:9090"], labels: { region: eu } }
      - { targets: ["prometheus.us.example.com:9090"], labels: { region: us } }
