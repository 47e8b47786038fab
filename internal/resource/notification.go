package resource

import (
	"cmp"
	"time"

	"github.com/berthd/berth/internal/lazyregexp"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The values of Notification.Type.
const (
	NotifyMail         = "mail"
	NotifyWebhook      = "webhook"
	NotifyChat         = "chat"
	NotifyAlertmanager = "alertmanager"
	NotifyHeartbeat    = "heartbeat"
)

// The values of HealthProblem.Severity.
const (
	Warning  = "warning"
	Critical = "critical"
)

// ScopeCluster is the scope of a notification or a silence that covers the cluster and all namespaces.
const ScopeCluster = "cluster"

const (
	maxRecipients = 20
	maxPatterns   = 64
)

// Notification is the kind "notification".
var Notification = &Kind[*berthv1.Notification]{
	Info: Info{
		Name: "notification", Description: "Sends problems and job events by mail, webhook, chat or to an Alertmanager, or sends a heartbeat.",
		Scope: Namespaced, Since: 4, Read: "read", Write: "submit", OperatorField: "scope", Controllers: []string{"notification"},
		PrivateDetail: "outbox",
	},
	Example: &berthv1.Notification{
		Type: NotifyMail, Mail: &berthv1.MailDestination{Server: "smtp.example.com:587", From: "berth@example.com", To: []string{"team@example.com"}},
	},
	Validate:  validateNotification,
	Variables: func(n *berthv1.Notification) []Variable { return []Variable{{Name: n.GetCredentials()}} },
	Needs: func(n *berthv1.Notification) []Need {
		if n.GetCredentials() != "" {
			return []Need{{"secret-read", "credentials"}} // the destination receives the secret
		}
		return nil
	},
	Columns: []Column[*berthv1.Notification]{
		{"type", (*berthv1.Notification).GetType},
		{"scope", func(n *berthv1.Notification) string { return cmp.Or(n.GetScope(), "namespace") }},
		{"to", func(n *berthv1.Notification) string {
			return cmp.Or(join(n.GetMail().GetTo()), n.GetUrl(), "variable "+n.GetCredentials())
		}},
	},
	Details: []Detail{{"last sent", "sent_time"}},
}

var (
	mailAddress = lazyregexp.New(`^[A-Za-z0-9_][A-Za-z0-9._+=%'-]{0,63}@[A-Za-z0-9][A-Za-z0-9.-]{0,252}$`)
	wildcard    = lazyregexp.New(`^[[:graph:]]{1,256}$`)
)

func validateNotification(n *berthv1.Notification) error {
	kind := n.GetType()
	switch {
	case (kind == NotifyMail) != (n.GetMail() != nil):
		return invalid("mail", `the block mail is required for the type "mail", and has no effect for any other`)
	case kind == NotifyMail && n.GetUrl() != "":
		return invalid("url", `url has no effect for the type "mail"`)
	case kind == NotifyChat && (n.GetUrl() != "" || n.GetCredentials() == ""):
		return invalid("credentials", "the URL of a chat is a secret").WithRemedy(`store it as the item "url" of a variable, name that in credentials, and omit url`)
	case kind != NotifyMail && n.GetUrl()+n.GetCredentials() == "":
		return invalid("url", "the notification has no destination").WithRemedy(`set url, or credentials with the item "url"`)
	case n.GetUrl() != "" && !metricsURL.MatchString(n.GetUrl()): // the error must not repeat a password or a token
		return invalid("url", "the URL is invalid, or contains credentials or a query").
			WithRemedy(`use a URL such as "https://alerts.example.com/berth", or store it as the item "url" of the credentials`)
	case kind != NotifyHeartbeat && n.GetInterval() != nil:
		return invalid("interval", `interval applies only to the type "heartbeat"`)
	case kind == NotifyHeartbeat && len(n.GetJobEvents()) > 0:
		return invalid("job_events", "a heartbeat sends no events")
	case len(n.GetJobs()) > 0 && len(n.GetJobEvents()) == 0:
		return invalid("jobs", "jobs has no effect without job_events")
	case kind != NotifyHeartbeat && n.GetSeverity() == "none" && len(n.GetJobEvents()) == 0:
		return invalid("severity", "the notification would send nothing").WithRemedy("choose another severity, or set job_events")
	}
	return cmp.Or(validateMail(n.GetMail()), matchAll("credentials", variableName, "alerts/smtp", cmp.Or(n.GetCredentials(), "unset")),
		checkPeriod("delay", n.GetDelay(), 0, time.Hour), checkPeriod("interval", n.GetInterval(), 10*time.Second, time.Hour),
		checkLength("jobs", len(n.GetJobs()), maxPatterns), matchAll("jobs", wildcard, "nightly-*", n.GetJobs()...))
}

func validateMail(m *berthv1.MailDestination) error {
	if m == nil {
		return nil
	}
	if err := CheckHostPort(m.GetServer()); err != nil {
		return invalid("mail.server", "%w", err).WithRemedy(`use "HOST:PORT", such as "smtp.example.com:587"`)
	}
	return cmp.Or(matchAll("mail.from", mailAddress, "berth@example.com", m.GetFrom()),
		checkLength("mail.to", len(m.GetTo()), maxRecipients), matchAll("mail.to", mailAddress, "team@example.com", m.GetTo()...))
}
