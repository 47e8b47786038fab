package nomad

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

var (
	discoveryKey = regexp.MustCompile(`^( *(?:- +)?)(consul|nomad)_sd_configs: *\n`)
	// discoveryAccess matches the settings that only reach the API, which may contain template actions.
	discoveryAccess = regexp.MustCompile(`(?m)^( *(?:- +)?(?:server|token|datacenter|scheme):).*$`)
	plainName       = regexp.MustCompile(`^[\w.=:/-]+$`)
)

// clusterServices holds the services that Nomad, Consul and Vault register for themselves.
var clusterServices = []string{"consul", "vault", "nomad", "nomad-client"}

// targetLabels holds the labels of each kind of discovery, so that relabeling rules keep working.
var targetLabels = map[string]string{
	"consul": `    __meta_consul_service: {{ toJSON $name }},
    __meta_consul_service_id: "{{ .alloc }}",
    __meta_consul_service_address: "{{ .address }}",
    __meta_consul_service_port: "{{ .port }}",
    __meta_consul_address: "{{ .address }}",
    __meta_consul_node: "{{ .node }}",
    __meta_consul_health: passing,
    __meta_consul_tags: {{ toJSON (print "," (join "," .tags) ",") }},
{{- range $key, $value := .meta }}
    __meta_consul_service_metadata_{{ replace "." "_" (replace "-" "_" $key) }}: {{ toJSON $value }},
{{- end }}
`,
	"nomad": `    __meta_nomad_service: {{ toJSON $name }},
    __meta_nomad_service_id: "{{ .alloc }}",
    __meta_nomad_service_address: "{{ .address }}",
    __meta_nomad_service_port: "{{ .port }}",
    __meta_nomad_address: "{{ .address }}",
    __meta_nomad_namespace: "{{ $.alloc.namespace }}",
    __meta_nomad_tags: {{ toJSON (print "," (join "," .tags) ",") }},
`,
}

// fileDiscovery replaces consul_sd_configs and nomad_sd_configs in a Prometheus configuration with
// file_sd_configs, and adds the templates that write those files. The configuration is itself a
// template, so it is edited as text.
func (s *nomadScope) fileDiscovery(task *translate.Block, n *translate.Node, text string) string {
	if !strings.Contains(text, "_sd_configs:") || translate.LogShipper.MatchString(s.program()) {
		return text
	}
	var out strings.Builder
	lines := slices.Collect(strings.Lines(text))
	for i := 0; i < len(lines); i++ {
		m := discoveryKey.FindStringSubmatch(lines[i])
		if m == nil {
			out.WriteString(lines[i])
			continue
		}
		end := i + 1
		for end < len(lines) && isBelow(lines[end], len(m[1])) {
			end++
		}
		if file := s.targetsFile(task, n, m[2], strings.Join(lines[i+1:end], "")); file != "" {
			fmt.Fprintf(&out, "%sfile_sd_configs: [{files: [/local/%s]}]\n", m[1], file)
		} else {
			out.WriteString(strings.Join(lines[i:end], ""))
		}
		i = end - 1
	}
	return out.String()
}

// isBelow reports whether a line of YAML belongs to the list of a key in the given column.
func isBelow(line string, column int) bool {
	rest := strings.TrimLeft(line, " ")
	indent := len(line) - len(rest)
	return rest == "\n" || indent > column || indent == column && strings.HasPrefix(rest, "- ")
}

// targetsFile adds the template for a list of discovery settings. It returns the template's
// destination, or "" if the settings have no equivalent.
func (s *nomadScope) targetsFile(task *translate.Block, n *translate.Node, kind, settings string) string {
	const maxFiles, maxSettings = 64, 4096
	settings = discoveryAccess.ReplaceAllString(settings, "$1 x")
	var configs []struct {
		Services, Tags []string
		Other          map[string]any `yaml:",inline"`
	}
	if s.targetFiles >= maxFiles || len(settings) > maxSettings || strings.ContainsAny(settings, "{&*") || yaml.Unmarshal([]byte(settings), &configs) != nil || len(configs) != 1 {
		return ""
	}
	config := configs[0]
	for key := range config.Other {
		if !slices.Contains([]string{"server", "token", "datacenter", "scheme", "tls_config", "refresh_interval", "allow_stale"}, key) {
			return ""
		}
	}
	if slices.ContainsFunc(slices.Concat(config.Services, config.Tags), func(name string) bool { return !plainName.MatchString(name) }) {
		return ""
	}
	s.targetFiles++
	b, file := task.Add("template", ""), fmt.Sprintf("targets/%d.yaml", s.targetFiles)
	var names []string
	for _, name := range config.Services {
		if names = append(names, translate.DNSLabel(name)); slices.Contains(clusterServices, name) {
			s.Once(translate.Differs, b, n, "Berth has no service %s; scrape Berth's servers and agents instead, whose metrics have other names (docs/operate/monitoring.md)", name)
		}
	}
	if len(names) == 0 {
		names = []string{"SERVICE"}
		s.Remark(translate.Step, b, n, "a template cannot list all services; replace SERVICE with the comma-separated names of those to scrape, from berth service list")
	}
	s.Once(translate.Step, b, n, "a template now writes Prometheus's targets; run their services in this namespace; only ready instances are listed, so add absent(up{job=\"NAME\"}) to alerts on up == 0")
	tags := ""
	for _, tag := range config.Tags {
		tags += fmt.Sprintf(" %q", tag)
	}
	b.SetText("destination", file)
	b.SetText("change_mode", "none")
	b.SetText("data", fmt.Sprintf("[\n{{- range $name := split \",\" %q }}{{ range tryService $name%s }}\n  {targets: [\"{{ .address }}:{{ .port }}\"], labels: {\n%s  }},\n{{- end }}{{ end }}\n]\n",
		strings.Join(names, ","), tags, targetLabels[kind]))
	return file
}
