package healthkind

import (
	"cmp"
	"time"

	"github.com/berthd/berth/internal/core/resource"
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
var Notification = &resource.Kind[*berthv1.Notification]{
	Info: resource.Info{
		Name: "notification", Description: "Sends problems and job events by mail, webhook, chat or to an Alertmanager, or sends a heartbeat.",
		Scope: resource.Namespaced, Since: 4, Read: "read", Write: "submit", OperatorField: "scope", Controllers: []string{"notification"},
		PrivateDetail: "outbox",
	},
	Example: &berthv1.Notification{
		Type: NotifyMail, Mail: &berthv1.MailDestination{Server: "smtp.example.com:587", From: "berth@example.com", To: []string{"team@example.com"}},
	},
	Validate: validateNotification,
	Variables: func(n *berthv1.Notification) []resource.Variable {
		return []resource.Variable{{Name: n.GetCredentials()}}
	},
	Needs: func(n *berthv1.Notification) []resource.Need {
		if n.GetCredentials() != "" {
			return []resource.Need{{Capability: "secret-read", Field: "credentials"}} // the destination receives the secret
		}
		return nil
	},
	Columns: []resource.Column[*berthv1.Notification]{
		{Title: "type", Value: (*berthv1.Notification).GetType},
		{Title: "scope", Value: func(n *berthv1.Notification) string { return cmp.Or(n.GetScope(), "namespace") }},
		{Title: "to", Value: func(n *berthv1.Notification) string {
			return cmp.Or(resource.Join(n.GetMail().GetTo()), n.GetUrl(), "variable "+n.GetCredentials())
		}},
	},
	Details: []resource.Detail{{Title: "last sent", Field: "sent_time"}},
}

var (
	mailAddress = resource.Pattern(`^[A-Za-z0-9_][A-Za-z0-9._+=%'-]{0,63}@[A-Za-z0-9][A-Za-z0-9.-]{0,252}$`)
	wildcard    = resource.Pattern(`^[[:graph:]]{1,256}$`)
)

func validateNotification(n *berthv1.Notification) error {
	kind := n.GetType()
	switch {
	case (kind == NotifyMail) != (n.GetMail() != nil):
		return resource.Invalid("mail", `the block mail is required for the type "mail", and has no effect for any other`)
	case kind == NotifyMail && n.GetUrl() != "":
		return resource.Invalid("url", `url has no effect for the type "mail"`)
	case kind == NotifyChat && (n.GetUrl() != "" || n.GetCredentials() == ""):
		return resource.Invalid("credentials", "the URL of a chat is a secret").WithRemedy(`store it as the item "url" of a variable, name that in credentials, and omit url`)
	case kind != NotifyMail && n.GetUrl()+n.GetCredentials() == "":
		return resource.Invalid("url", "the notification has no destination").WithRemedy(`set url, or credentials with the item "url"`)
	case n.GetUrl() != "" && !resource.ServiceURL.MatchString(n.GetUrl()): // the error must not repeat a password or a token
		return resource.Invalid("url", "the URL is invalid, or contains credentials or a query").
			WithRemedy(`use a URL such as "https://alerts.example.com/berth", or store it as the item "url" of the credentials`)
	case kind != NotifyHeartbeat && n.GetInterval() != nil:
		return resource.Invalid("interval", `interval applies only to the type "heartbeat"`)
	case kind == NotifyHeartbeat && len(n.GetJobEvents()) > 0:
		return resource.Invalid("job_events", "a heartbeat sends no events")
	case len(n.GetJobs()) > 0 && len(n.GetJobEvents()) == 0:
		return resource.Invalid("jobs", "jobs has no effect without job_events")
	case kind != NotifyHeartbeat && n.GetSeverity() == "none" && len(n.GetJobEvents()) == 0:
		return resource.Invalid("severity", "the notification would send nothing").WithRemedy("choose another severity, or set job_events")
	}
	return cmp.Or(validateMail(n.GetMail()), resource.MatchAll("credentials", resource.VariableName, "alerts/smtp", cmp.Or(n.GetCredentials(), "unset")),
		resource.CheckPeriod("delay", n.GetDelay(), 0, time.Hour), resource.CheckPeriod("interval", n.GetInterval(), 10*time.Second, time.Hour),
		resource.CheckLength("jobs", len(n.GetJobs()), maxPatterns), resource.MatchAll("jobs", wildcard, "nightly-*", n.GetJobs()...))
}

func validateMail(m *berthv1.MailDestination) error {
	if m == nil {
		return nil
	}
	if err := resource.CheckHostPort(m.GetServer()); err != nil {
		return resource.Invalid("mail.server", "%w", err).WithRemedy(`use "HOST:PORT", such as "smtp.example.com:587"`)
	}
	return cmp.Or(resource.MatchAll("mail.from", mailAddress, "berth@example.com", m.GetFrom()),
		resource.CheckLength("mail.to", len(m.GetTo()), maxRecipients), resource.MatchAll("mail.to", mailAddress, "team@example.com", m.GetTo()...))
}
