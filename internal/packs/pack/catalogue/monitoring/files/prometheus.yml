global:
  scrape_interval: {{ env "INTERVAL" }}
  evaluation_interval: {{ env "INTERVAL" }}
rule_files: [/local/alerts.yml, /local/rules.yml]
alerting:
  alertmanagers:
    - static_configs: [targets: {{ env "ALERTMANAGERS" }}]
{{- with env "OWN_ALERTS" }}
    - basic_auth: {username: admin, password_file: /secrets/password}
{{- if eq (env "SCHEME") "https" }}
      scheme: https
      tls_config: {ca_file: /secrets/ca.pem}
{{- end }}
      static_configs: [targets: [{{ range tryService . }}"{{ if contains ":" .address }}[{{ .address }}]{{ else }}{{ .address }}{{ end }}:{{ .port }}", {{ end }}]]
{{- end }}
