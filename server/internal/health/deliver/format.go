package deliver

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/health/healthkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// RefreshInterval is how often an Alertmanager must receive the active alerts again.
	RefreshInterval = time.Minute
	// alertLifetime outlasts an election, and ends the alerts of a cluster that is gone.
	alertLifetime = 10 * RefreshInterval
	alertsPath    = "/api/v2/alerts"
	// maxChat keeps a message below the size at which Slack splits it, which would end the code block.
	maxChat = 3500
)

// text returns a human-readable message, without its title.
func text(m *berthv1.NotificationMessage) string {
	var b strings.Builder
	for _, p := range m.GetProblems() {
		fmt.Fprintf(&b, "%s: %s\n  Cause: %s\n  Next:  %s\n", p.GetSeverity(), p.GetSummary(), p.GetCause(), p.GetNextStep())
	}
	for _, p := range m.GetResolved() {
		fmt.Fprintf(&b, "resolved: %s\n", p.GetSummary())
	}
	for _, e := range m.GetEvents() {
		fmt.Fprintln(&b, eventText(e))
	}
	if m.GetOmitted() > 0 {
		fmt.Fprintf(&b, "%d more are omitted; see berth health.\n", m.GetOmitted())
	}
	if m.GetTest() {
		b.WriteString("This is a test. The destination works.\n")
	}
	fmt.Fprintf(&b, "\nNotification %s of cluster %s, %s\n", m.GetNotification(), m.GetClusterId(), m.GetTime().AsTime().Format(time.RFC3339))
	return b.String()
}

func eventText(e *berthv1.JobEvent) string {
	return strings.TrimSuffix(fmt.Sprintf("%s: job %s/%s v%d: %s", e.GetType(), e.GetNamespace(), e.GetJob(), e.GetVersion(), e.GetReason()), ": ")
}

// chatEscaper disables Slack's links and mentions, the mentions of other chats, and the end of the code block.
var chatEscaper = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;", "@", "@\u200b", "`", "'")

// chatBody puts the whole message in a code block, in which no chat interprets markup.
func chatBody(m *berthv1.NotificationMessage) ([]byte, error) {
	body := chatEscaper.Replace("Berth: " + m.GetTitle() + "\n\n" + text(m))
	if len(body) > maxChat {
		body = body[:strings.LastIndex(body[:maxChat], "\n")+1] + "More is omitted; see berth health.\n"
	}
	return json.Marshal(map[string]any{"text": "```\n" + body + "```", "unfurl_links": false, "unfurl_media": false})
}

// alert is an element of a request to Alertmanager's API v2.
type alert struct {
	Labels      map[string]string `json:"labels"`
	Annotations map[string]string `json:"annotations"`
	StartsAt    time.Time         `json:"startsAt"`
	EndsAt      time.Time         `json:"endsAt"`
}

// alertsBody renews the active alerts and ends the resolved ones. Events and tests are alerts that expire.
func alertsBody(m *berthv1.NotificationMessage, active []*berthv1.HealthProblem, now time.Time) ([]byte, error) {
	var alerts []alert
	add := func(name string, p *berthv1.HealthProblem, lifetime time.Duration) {
		a := alert{
			Labels: map[string]string{
				"alertname": name, "cluster": m.GetClusterId(), "severity": p.GetSeverity(),
				"kind": p.GetKind(), "namespace": p.GetNamespace(), "name": p.GetName(), "check": p.GetCheck(),
			},
			Annotations: map[string]string{"summary": p.GetSummary(), "description": p.GetCause(), "next_step": p.GetNextStep(), "group": p.GetGroup()},
			StartsAt:    now, EndsAt: now.Add(lifetime),
		}
		if since := p.GetSince(); since != nil && since.AsTime().Before(now) {
			a.StartsAt = since.AsTime()
		}
		alerts = append(alerts, a)
	}
	for _, p := range m.GetProblems() {
		if p.GetSeverity() == healthkind.Critical { // the severity is a label, so an earlier warning is another alert
			warning := proto.CloneOf(p)
			warning.Severity = healthkind.Warning
			add("BerthProblem", warning, 0)
		}
	}
	for _, p := range active {
		add("BerthProblem", p, alertLifetime)
	}
	for _, p := range m.GetResolved() {
		add("BerthProblem", p, 0)
	}
	for _, e := range m.GetEvents() {
		add("BerthJobEvent", &berthv1.HealthProblem{Severity: "info", Kind: "job", Namespace: e.GetNamespace(), Name: e.GetJob(), Check: e.GetType(), Summary: eventText(e)}, alertLifetime)
	}
	if m.GetTest() {
		add("BerthTest", &berthv1.HealthProblem{Severity: "info", Kind: "notification", Name: m.GetNotification(), Summary: m.GetTitle()}, alertLifetime)
	}
	return json.Marshal(alerts)
}
