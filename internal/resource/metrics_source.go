package resource

import (
	"cmp"
	"strings"

	"github.com/berthd/berth/internal/lazyregexp"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// MetricsSource is the kind "metrics_source".
var MetricsSource = &Kind[*berthv1.MetricsSource]{
	Info: Info{
		Name: "metrics_source", Description: "A Prometheus server that scaling targets can query.",
		Scope: Cluster, Since: 3, Read: "cluster-read", Write: "cluster-write", SharedWith: "namespaces", UsedBy: queriedSources,
		Trusts: []string{"credentials/", "namespaces"},
	},
	Example:   &berthv1.MetricsSource{Url: "https://prometheus.example.com:9090"},
	Validate:  validateMetricsSource,
	Variables: credentials[*berthv1.MetricsSource],
	Columns: []Column[*berthv1.MetricsSource]{
		{"url", (*berthv1.MetricsSource).GetUrl},
		{"namespaces", func(s *berthv1.MetricsSource) string { return cmp.Or(join(s.GetNamespaces()), "all") }},
	},
}

var metricsURL = lazyregexp.New(`^https?://` + hostPattern + portPattern + `(/[A-Za-z0-9._~-]{1,128})*/?$`)

func validateMetricsSource(s *berthv1.MetricsSource) error {
	if strings.ContainsAny(s.GetUrl(), "@?") { // the error must not repeat a password or a token
		return problem.New(problem.Invalid, "url", "the URL contains credentials or a query").WithRemedy("put credentials in the variable that credentials names")
	}
	err := cmp.Or(matchAll("url", metricsURL, "https://prometheus.example.com:9090", s.GetUrl()), matchAll("namespaces", trustedNamespace, "default", s.GetNamespaces()...))
	if err == nil && s.GetCredentials() != "" {
		err = matchAll("credentials", objectRef, "default/prometheus", s.GetCredentials())
	}
	return err
}

func queriedSources(job *berthv1.Job) (names []string) {
	for _, g := range job.GetGroups() {
		if t := g.GetScaling().Target(berthv1.MetricPrometheus); t != nil {
			names = append(names, t.SourceName())
		}
	}
	return names
}
