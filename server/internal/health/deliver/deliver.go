// Package deliver sends one message of a notification by mail, to a webhook, a chat or an Alertmanager.
// It applies the URL policy to every connection, and its errors contain no secret and no response's body.
package deliver

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/drivers/egress"
	"github.com/berthd/berth/internal/health/healthkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/outbound"
)

// timeout limits one attempt.
const timeout = 15 * time.Second

// Destination is a notification with its secrets.
type Destination struct {
	Spec        *berthv1.Notification
	Credentials map[string]string
	// Egress restricts the destination's address.
	Egress *egress.Policy
	// Active lists all unresolved problems, for an Alertmanager.
	Active []*berthv1.HealthProblem
}

// Check returns an error if the credentials cannot work. It opens no connection.
func (d Destination) Check() error {
	if _, err := outbound.TLSConfig(d.Credentials); err != nil || d.Spec.GetType() == healthkind.NotifyMail {
		return err
	}
	_, err := d.url()
	return err
}

func (d Destination) url() (*url.URL, error) {
	u, err := url.Parse(cmp.Or(d.Spec.GetUrl(), strings.TrimSpace(d.Credentials["url"])))
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
		return nil, fmt.Errorf("the item url of variable %s is missing, or is not an HTTP or HTTPS URL", d.Spec.GetCredentials())
	}
	return u, nil
}

// ErrPartial matches the error of a mail that has reached only some recipients. It must not be sent again.
var ErrPartial = errors.New("some recipients have not received the last message")

// refusal is a destination's objection to the content of a message.
type refusal struct{ error }

// Send makes one attempt to deliver a message. A heartbeat needs none.
func (d Destination) Send(ctx context.Context, m *berthv1.NotificationMessage) error {
	err := d.send(ctx, m)
	// A filter or a size limit would refuse the message forever, and all later ones would wait for it.
	if n := len(m.GetProblems()) + len(m.GetResolved()) + len(m.GetEvents()); n > 0 && errors.As(err, new(refusal)) && d.Spec.GetType() != healthkind.NotifyAlertmanager {
		brief := &berthv1.NotificationMessage{
			Id: m.GetId(), ClusterId: m.GetClusterId(), Notification: m.GetNotification(), Time: m.GetTime(), Omitted: m.GetOmitted() + uint32(n),
			Title: fmt.Sprintf("the destination has refused the text of a message (problems: %d, recoveries: %d, events: %d)", len(m.GetProblems()), len(m.GetResolved()), len(m.GetEvents())),
		}
		if d.send(ctx, brief) == nil {
			return nil
		}
	}
	return err
}

func (d Destination) send(ctx context.Context, m *berthv1.NotificationMessage) (err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if password := d.Credentials["password"]; password != "" { // a file that it was read from ends with a newline
		d.Credentials = maps.Clone(d.Credentials)
		d.Credentials["password"] = strings.TrimRight(password, "\r\n")
	}
	if d.Spec.GetType() == healthkind.NotifyMail {
		err = d.mail(ctx, m)
	} else {
		err = d.request(ctx, m)
	}
	// A URL and its host may be secrets, and a local port or the time would make each failure differ from the last.
	dns, unresolved := errors.AsType[*net.DNSError](err)
	untrusted, isTLS := errors.AsType[*tls.CertificateVerificationError](err)
	network, unreachable := errors.AsType[*net.OpError](err)
	blocked, isBlocked := errors.AsType[*problem.Error](err)
	switch spec := d.Spec.GetMail(); {
	case err == nil || errors.Is(err, ErrPartial):
	case isBlocked:
		return blocked
	case ctx.Err() != nil && strings.HasSuffix(spec.GetServer(), ":465") && spec.GetTls() != "implicit":
		return fmt.Errorf(`the destination did not respond within %s; port 465 usually needs tls = "implicit"`, timeout)
	case ctx.Err() != nil:
		return fmt.Errorf("the destination did not respond within %s", timeout)
	case unresolved && dns.IsNotFound:
		return errors.New("the destination's host name does not exist")
	case unresolved:
		return errors.New("cannot resolve the destination's host name")
	case isTLS && errors.As(untrusted.Err, new(x509.UnknownAuthorityError)):
		return errors.New("the destination's certificate has an unknown issuer; store its CA as the item ca of the credentials")
	case isTLS && errors.As(untrusted.Err, new(x509.HostnameError)):
		return errors.New("the destination's certificate is not valid for its host name")
	case isTLS:
		return errors.New("the destination's certificate has expired, or is invalid")
	case unreachable:
		return fmt.Errorf("cannot reach the destination: %w", network.Err)
	}
	return err
}

func (d Destination) request(ctx context.Context, m *berthv1.NotificationMessage) error {
	u, err := d.url()
	if err != nil {
		return err
	}
	method, body := http.MethodPost, []byte(nil)
	switch d.Spec.GetType() {
	case healthkind.NotifyHeartbeat:
		method = http.MethodGet
	case healthkind.NotifyChat:
		body, err = chatBody(m)
	case healthkind.NotifyAlertmanager:
		if !strings.HasSuffix(u.Path, alertsPath) {
			u = u.JoinPath(alertsPath)
		}
		body, err = alertsBody(m, d.Active, time.Now())
	default:
		body, err = protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}.Marshal(m)
	}
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, method, u.String(), bytes.NewReader(body))
	if err != nil { // it would quote the URL
		return errors.New("the destination's URL is invalid")
	}
	if method == http.MethodPost {
		req.Header.Set("Content-Type", "application/json")
		req.Header.Set("Idempotency-Key", m.GetId())
	}
	client, err := outbound.ClientWith(d.Egress.DialContext, d.Credentials)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if errors.As(err, new(*net.OpError)) || errors.As(err, new(*net.DNSError)) || errors.As(err, new(*problem.Error)) ||
		errors.As(err, new(*tls.CertificateVerificationError)) {
		return err
	} else if err != nil { // it would quote what another protocol's server has sent
		return errors.New("the destination sent no valid HTTP response")
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 == 2 {
		return nil
	}
	err = fmt.Errorf("the destination responded with HTTP status %d", resp.StatusCode)
	switch resp.StatusCode {
	case http.StatusBadRequest, http.StatusForbidden, http.StatusRequestEntityTooLarge, http.StatusUnprocessableEntity:
		return refusal{err}
	}
	return err
}
