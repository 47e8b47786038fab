{{ define "credentials" -}}
authorization: {type: Bearer, credentials_file: /secrets/identity.jwt}{{ if (api).ca }}, tls_config: {ca_file: /local/ca.pem, server_name: server.berth}{{ end }}
{{- end -}}

{{- /* Every live server is asked, so that discovery survives the loss of any. Prometheus merges equal targets. */ -}}
{{- define "discover" -}}
{{ range (api).servers }}{{ if .alive }}
      - {url: "{{ (api).scheme }}://{{ .address }}/v1/prometheus/{{ $ }}", refresh_interval: {{ env "INTERVAL" }}, {{ template "credentials" }}}
{{- end }}{{ end }}
{{- end }}
scrape_configs:
  - {
      job_name: berth-servers, scheme: {{ (api).scheme }}, metrics_path: /v1/metrics, {{ template "credentials" }},
      static_configs: [{{ range (api).servers }}{targets: [{{ toJSON .address }}], labels: {server: {{ toJSON .name }}}}, {{ end }}]
    }
  - job_name: berth-agents
    http_sd_configs:{{ template "discover" "agents" }}
  - job_name: berth-services
    sample_limit: 100000
    http_sd_configs:{{ template "discover" "services?tag=metrics" }}
    relabel_configs:
      - {source_labels: [__meta_berth_network], regex: .+, action: drop} # unreachable from the nodes' network
      - {source_labels: [__meta_berth_meta_metrics_path], regex: (/.*), target_label: __metrics_path__}
