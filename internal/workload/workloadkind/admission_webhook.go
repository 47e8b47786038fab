package workloadkind

import (
	"cmp"
	"strings"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	maxAdmissionWebhooks = 16
	maxAdmissionTimeout  = 30 * time.Second
)

// AdmissionWebhook is the kind "admission_webhook".
var AdmissionWebhook = &resource.Kind[*berthv1.AdmissionWebhook]{
	Info: resource.Info{
		Name: "admission_webhook", Description: "An HTTP service that accepts or refuses jobs.",
		Scope: resource.Cluster, Since: 3, Read: "cluster-read", Write: "cluster-write",
		Trusts: []string{"credentials/", "skip_namespaces"},
	},
	Example:   &berthv1.AdmissionWebhook{Url: "https://rules.example.com/admit", SkipNamespaces: []string{"platform"}},
	Validate:  validateAdmissionWebhook,
	Variables: resource.Credentials[*berthv1.AdmissionWebhook],
	Needs: func(w *berthv1.AdmissionWebhook) []resource.Need {
		if w.GetCredentials() != "" {
			return []resource.Need{{Capability: "admin", Field: "credentials"}} // the webhook can send any namespace's secret to any URL
		}
		return nil
	},
	Admit: func(a resource.Admission, _ *berthv1.AdmissionWebhook) error {
		return checkTotal(a, maxAdmissionWebhooks)
	},
	Columns: []resource.Column[*berthv1.AdmissionWebhook]{
		{Title: "url", Value: (*berthv1.AdmissionWebhook).GetUrl},
		{Title: "mode", Value: (*berthv1.AdmissionWebhook).GetMode},
		{Title: "on failure", Value: (*berthv1.AdmissionWebhook).GetOnFailure},
		{Title: "namespaces", Value: func(w *berthv1.AdmissionWebhook) string { return cmp.Or(resource.Join(w.GetNamespaces()), "all") }},
	},
}

func validateAdmissionWebhook(w *berthv1.AdmissionWebhook) error {
	if strings.ContainsAny(w.GetUrl(), "@?") { // the error must not repeat a password or a token
		return resource.Invalid("url", "the URL contains credentials or a query").WithRemedy("put credentials in the variable that credentials names")
	}
	if d := w.GetTimeout(); d != nil && (d.AsDuration() <= 0 || d.AsDuration() > maxAdmissionTimeout) {
		return resource.Invalid("timeout", "the timeout must be above 0 and at most %s, not %s", maxAdmissionTimeout, d.AsDuration())
	}
	return cmp.Or(resource.MatchAll("url", resource.ServiceURL, "https://rules.example.com/admit", w.GetUrl()),
		resource.MatchAll("credentials", resource.ObjectRef, "platform/rules", cmp.Or(w.GetCredentials(), "unset/unset")),
		resource.MatchAll("namespaces", resource.ValidName, "default", w.GetNamespaces()...), resource.MatchAll("skip_namespaces", resource.TrustedNamespace, "platform", w.GetSkipNamespaces()...))
}
