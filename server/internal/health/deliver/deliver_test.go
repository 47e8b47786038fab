package deliver

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/testkit/inbox"
	"github.com/berthd/berth/internal/testkit/netnstest"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func start(t *testing.T) *inbox.Inbox {
	in, err := inbox.Start(nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(in.Close)
	return in
}

func message(text string) *berthv1.NotificationMessage {
	return &berthv1.NotificationMessage{Id: "m1", ClusterId: "c1", Notification: "default/ops", Time: timestamppb.Now(), Title: text, Problems: []*berthv1.HealthProblem{
		{Severity: "critical", Kind: "node", Name: "n1", Check: "down", Summary: "node n1 is down", Cause: text, NextStep: "berth node status n1"},
	}}
}

func mailTo(server, tls string, credentials map[string]string) Destination {
	return Destination{Credentials: credentials, Spec: &berthv1.Notification{
		Type: "mail", Mail: &berthv1.MailDestination{Server: server, From: "berth@example.com", To: []string{"a@example.com", "b@example.com"}, Tls: tls},
	}}
}

func at(kind, url string) Destination {
	return Destination{Spec: &berthv1.Notification{Type: kind, Credentials: "hook"}, Credentials: map[string]string{"url": url}}
}

func TestMail(t *testing.T) {
	in := start(t)
	login := map[string]string{"username": inbox.Username, "password": inbox.Password, "ca": in.CA}
	const text = "größer\r\nBcc: c@example.com\r\n.\r\nQUIT"
	for name, c := range map[string]struct {
		to        Destination
		user, err string
	}{
		"starttls":       {to: mailTo(in.SMTP, "starttls", login), user: inbox.Username},
		"implicit":       {to: mailTo(in.SMTPS, "implicit", login), user: inbox.Username},
		"relay":          {to: mailTo(in.SMTP, "none", nil)},
		"password file":  {to: mailTo(in.SMTP, "starttls", map[string]string{"username": inbox.Username, "password": inbox.Password + "\n", "ca": in.CA}), user: inbox.Username},
		"unknown CA":     {to: mailTo(in.SMTP, "starttls", nil), err: "certificate"},
		"wrong password": {to: mailTo(in.SMTP, "starttls", map[string]string{"username": inbox.Username, "password": "no", "ca": in.CA}), err: "535"},
	} {
		before := len(in.Items("mail"))
		err := c.to.Send(t.Context(), message(text))
		got := in.Items("mail")[before:]
		if c.err != "" {
			if err == nil || !strings.Contains(err.Error(), c.err) || len(got) > 0 {
				t.Errorf("%s: %v, and %d mails; want an error with %q", name, err, len(got), c.err)
			}
			continue
		}
		if err != nil || len(got) != 1 {
			t.Fatalf("%s: %v, and %d mails", name, err, len(got))
		}
		m := got[0]
		if m.User != c.user || len(m.To) != 2 || m.Header.Get("Bcc") != "" || m.Header.Get("Subject") != "[Berth] "+text ||
			m.Header.Get("Message-Id") != "<m1@example.com>" || !strings.Contains(m.Body, "Next:  berth node status n1") {
			t.Errorf("%s: %+v", name, m)
		}
	}
}

func TestRefusedRecipient(t *testing.T) {
	in := start(t)
	for _, c := range []struct {
		bad  string
		age  time.Duration
		sent bool
	}{{inbox.Closed, 0, true}, {inbox.Full, 0, false}, {inbox.Full, greylisting, true}} {
		to, m, before := mailTo(in.SMTP, "none", nil), message("x"), len(in.Items("mail"))
		to.Spec.Mail.To, m.Time = []string{c.bad, "a@example.com"}, timestamppb.New(time.Now().Add(-c.age))
		err := to.Send(t.Context(), m)
		got := in.Items("mail")[before:]
		if errors.Is(err, ErrPartial) != c.sent || !strings.Contains(fmt.Sprint(err), c.bad) || (len(got) == 1) != c.sent {
			t.Errorf("%+v: %v, and the mails %v", c, err, got)
		}
	}
}

func TestRefusedTextDoesNotBlock(t *testing.T) {
	in := start(t)
	for path, to := range map[string]Destination{"mail": mailTo(in.SMTP, "none", nil), "/hook": at("webhook", in.URL+"/hook"), "/chat": at("chat", in.URL+"/chat")} {
		err := to.Send(t.Context(), message(inbox.Spam))
		if got := in.Items(path); err != nil || len(got) != 1 || !strings.Contains(got[0].Header.Get("Subject")+got[0].Body, "problems: 1") {
			t.Errorf("%s: %v, %v", path, err, got)
		}
	}
}

func TestChatKeepsTextAsText(t *testing.T) {
	in := start(t)
	m := message("``` <!channel> @here <https://example.com|click>")
	for range 200 {
		m.Problems = append(m.Problems, m.Problems[0])
	}
	if err := at("chat", in.URL+"/chat").Send(t.Context(), m); err != nil {
		t.Fatal(err)
	}
	var body struct{ Text string }
	if err := json.Unmarshal([]byte(in.Items("/chat")[0].Body), &body); err != nil {
		t.Fatal(err)
	}
	inner := strings.TrimSuffix(strings.TrimPrefix(body.Text, "```"), "```")
	if strings.ContainsAny(inner, "`<>") || strings.Contains(inner, "@here") || len(inner)+6 != len(body.Text) || len(body.Text) > 4000 ||
		!strings.Contains(inner, "&lt;!channel&gt;") {
		t.Error(body.Text)
	}
}

func TestErrorsRevealNothing(t *testing.T) {
	in := start(t)
	redirect := httptest.NewServer(http.RedirectHandler(in.URL+"/moved", http.StatusTemporaryRedirect))
	defer redirect.Close()
	untrusted := httptest.NewTLSServer(nil)
	defer untrusted.Close()
	closed := httptest.NewServer(nil)
	closed.Close()
	for url, want := range map[string]string{
		redirect.URL:        "the destination responded with HTTP status 307",
		untrusted.URL:       "the destination's certificate has an unknown issuer; store its CA as the item ca of the credentials",
		closed.URL:          "cannot reach the destination: connect: connection refused",
		"http://" + in.SMTP: "the destination sent no valid HTTP response",
		"ftp://" + in.SMTP:  "the item url of variable hook is missing, or is not an HTTP or HTTPS URL",
	} {
		if err := at("webhook", url+"/secret").Send(t.Context(), message("x")); fmt.Sprint(err) != want {
			t.Errorf("%s: %v, want %s", url, err, want)
		}
	}
	if len(in.Items("/moved")) > 0 {
		t.Error("a redirect was followed")
	}
}

// The test's own server has the link-local address, in the test's own network namespace.
func TestURLPolicy(t *testing.T) {
	if !netnstest.Enter(t) {
		return
	}
	netnstest.Shell(t, "ip address add 169.254.7.7/32 dev lo")
	listener, err := net.Listen("tcp", "169.254.7.7:0")
	if err != nil {
		t.Fatal(err)
	}
	var connections atomic.Int32
	server := &http.Server{Handler: http.NotFoundHandler(), ConnState: func(net.Conn, http.ConnState) { connections.Add(1) }}
	go server.Serve(listener)
	defer server.Close()
	address := listener.Addr().String()
	url := "http://" + address
	for _, to := range []Destination{at("webhook", url), at("chat", url), at("alertmanager", url), at("heartbeat", url), mailTo(address, "none", nil), mailTo(address, "implicit", nil)} {
		if err := to.Send(t.Context(), message("x")); !strings.Contains(fmt.Sprint(err), "link-local") || connections.Load() > 0 {
			t.Errorf("%s: %v, after %d connections", to.Spec.GetType(), err, connections.Load())
		}
	}
}

func TestAlertmanager(t *testing.T) {
	program, err := exec.LookPath("prometheus-alertmanager")
	if err != nil {
		t.Skip("needs prometheus-alertmanager")
	}
	if !netnstest.Enter(t) {
		return
	}
	// Debian's build reads its templates from /usr/share, where an unpacked package does not have them.
	if share := filepath.Join(program, "../../share"); share != "/usr/share" {
		netnstest.Shell(t, fmt.Sprintf("mount --bind %q /usr/share", share))
	}
	const url = "http://127.0.0.1:9093"
	dir := t.TempDir()
	os.WriteFile(filepath.Join(dir, "alertmanager.yml"), []byte("route: {receiver: none}\nreceivers: [name: none]\n"), 0o600)
	cmd := exec.Command(program, "--config.file=alertmanager.yml", "--storage.path=.", "--web.listen-address=127.0.0.1:9093", "--cluster.listen-address=")
	cmd.Dir, cmd.Stderr = dir, t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Wait()
	defer cmd.Process.Kill()
	expect := func(to Destination, m *berthv1.NotificationMessage, want ...string) {
		t.Helper()
		err := to.Send(t.Context(), m)
		for deadline := time.Now().Add(time.Minute); strings.Contains(fmt.Sprint(err), "refused") && time.Now().Before(deadline); err = to.Send(t.Context(), m) {
			time.Sleep(100 * time.Millisecond)
		}
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.Get(url + "/api/v2/alerts")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body)
		var alerts []alert
		json.Unmarshal(body, &alerts)
		var got []string
		for _, a := range alerts {
			got = append(got, a.Labels["alertname"]+" "+a.Labels["name"])
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Fatalf("got %q, want %q: %s", got, want, body)
		}
	}
	to, m := at("alertmanager", url), message("x")
	warning := message("x")
	warning.Problems[0].Severity, to.Active = "warning", warning.GetProblems()
	expect(to, warning, "BerthProblem n1")
	to = at("alertmanager", url+alertsPath) // an escalation replaces the warning
	to.Active = m.GetProblems()
	expect(to, m, "BerthProblem n1")
	expect(to, &berthv1.NotificationMessage{ClusterId: "c1"}, "BerthProblem n1")
	expect(at("alertmanager", url), &berthv1.NotificationMessage{
		ClusterId: "c1", Resolved: m.GetProblems(), Events: []*berthv1.JobEvent{{Type: "failed", Namespace: "shop", Job: "report"}},
	}, "BerthJobEvent report")
}
