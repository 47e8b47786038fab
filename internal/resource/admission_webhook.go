package resource

import (
	"cmp"
	"strings"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	maxAdmissionWebhooks = 16
	maxAdmissionTimeout  = 30 * time.Second
)

// AdmissionWebhook is the kind "admission_webhook".
var AdmissionWebhook = &Kind[*berthv1.AdmissionWebhook]{
	Info: Info{
		Name: "admission_webhook", Description: "An HTTP service that accepts or refuses jobs.",
		Scope: Cluster, Since: 3, Read: "cluster-read", Write: "cluster-write",
		Trusts: []string{"credentials/", "skip_namespaces"},
	},
	Example:   &berthv1.AdmissionWebhook{Url: "https://rules.example.com/admit", SkipNamespaces: []string{"platform"}},
	Validate:  validateAdmissionWebhook,
	Variables: credentials[*berthv1.AdmissionWebhook],
	Needs: func(w *berthv1.AdmissionWebhook) []Need {
		if w.GetCredentials() != "" {
			return []Need{{"admin", "credentials"}} // the webhook can send any namespace's secret to any URL
		}
		return nil
	},
	Admit: func(a Admission, _ *berthv1.AdmissionWebhook) error { return a.checkTotal(maxAdmissionWebhooks) },
	Columns: []Column[*berthv1.AdmissionWebhook]{
		{"url", (*berthv1.AdmissionWebhook).GetUrl},
		{"mode", (*berthv1.AdmissionWebhook).GetMode},
		{"on failure", (*berthv1.AdmissionWebhook).GetOnFailure},
		{"namespaces", func(w *berthv1.AdmissionWebhook) string { return cmp.Or(join(w.GetNamespaces()), "all") }},
	},
}

func validateAdmissionWebhook(w *berthv1.AdmissionWebhook) error {
	if strings.ContainsAny(w.GetUrl(), "@?") { // the error must not repeat a password or a token
		return invalid("url", "the URL contains credentials or a query").WithRemedy("put credentials in the variable that credentials names")
	}
	if d := w.GetTimeout(); d != nil && (d.AsDuration() <= 0 || d.AsDuration() > maxAdmissionTimeout) {
		return invalid("timeout", "the timeout must be above 0 and at most %s, not %s", maxAdmissionTimeout, d.AsDuration())
	}
	return cmp.Or(matchAll("url", metricsURL, "https://rules.example.com/admit", w.GetUrl()),
		matchAll("credentials", objectRef, "platform/rules", cmp.Or(w.GetCredentials(), "unset/unset")),
		matchAll("namespaces", validName, "default", w.GetNamespaces()...), matchAll("skip_namespaces", trustedNamespace, "platform", w.GetSkipNamespaces()...))
}
