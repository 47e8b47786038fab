package workloadkind

import (
	"cmp"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// MetricsSource is the kind "metrics_source".
var MetricsSource = &resource.Kind[*berthv1.MetricsSource]{
	Info: resource.Info{
		Name: "metrics_source", Description: "A Prometheus server that scaling targets can query.",
		Scope: resource.Cluster, Since: 3, Read: "cluster-read", Write: "cluster-write", SharedWith: "namespaces", UsedBy: queriedSources,
		Trusts: []string{"credentials/", "namespaces"},
	},
	Example:   &berthv1.MetricsSource{Url: "https://prometheus.example.com:9090"},
	Validate:  validateMetricsSource,
	Variables: resource.Credentials[*berthv1.MetricsSource],
	Columns: []resource.Column[*berthv1.MetricsSource]{
		{Title: "url", Value: (*berthv1.MetricsSource).GetUrl},
		{Title: "namespaces", Value: func(s *berthv1.MetricsSource) string { return cmp.Or(resource.Join(s.GetNamespaces()), "all") }},
	},
}

func validateMetricsSource(s *berthv1.MetricsSource) error {
	if strings.ContainsAny(s.GetUrl(), "@?") { // the error must not repeat a password or a token
		return problem.New(problem.Invalid, "url", "the URL contains credentials or a query").WithRemedy("put credentials in the variable that credentials names")
	}
	err := cmp.Or(resource.MatchAll("url", resource.ServiceURL, "https://prometheus.example.com:9090", s.GetUrl()), resource.MatchAll("namespaces", resource.TrustedNamespace, "default", s.GetNamespaces()...))
	if err == nil && s.GetCredentials() != "" {
		err = resource.MatchAll("credentials", resource.ObjectRef, "default/prometheus", s.GetCredentials())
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
