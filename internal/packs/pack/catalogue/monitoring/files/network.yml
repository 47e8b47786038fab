{{- /* A tenant network does not reach the servers, so the agent renders the targets. $services lists their names. */}}
scrape_configs:
  - job_name: berth-services
    sample_limit: 100000
    static_configs:
{{- range $service := split " " $services }}{{ range tryService $service }}
      - targets: ["{{ if contains ":" .address }}[{{ .address }}]{{ else }}{{ .address }}{{ end }}:{{ .port }}"]
        labels:
          namespace: {{ toJSON (env "BERTH_NAMESPACE") }}
          service: {{ toJSON $service }}
          workload: {{ toJSON .job }}
          __metrics_path__: {{ toJSON (default "/metrics" (index .meta "metrics_path")) }}
{{- end }}{{ end }}
