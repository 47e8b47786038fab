// Package deliver sends one message of a notification by mail, to a webhook, a chat or an Alertmanager.
// It applies the URL policy to every connection, and its errors contain no secret and no response's body.
package deliver

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/outbound"
)

// timeout limits one attempt.
const timeout = 15 * time.Second

// Destination is a notification with its secrets.
type Destination struct {
	Spec        *berthv1.Notification
	Credentials map[string]string
	// Active lists all unresolved problems, for an Alertmanager.
	Active []*berthv1.HealthProblem
}

// Check returns an error if the credentials cannot work. It opens no connection.
func (d Destination) Check() error {
	if _, err := outbound.TLSConfig(d.Credentials); err != nil || d.Spec.GetType() == resource.NotifyMail {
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

// Send makes one attempt to deliver a message. A heartbeat needs none.
func (d Destination) Send(ctx context.Context, m *berthv1.NotificationMessage) (err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if d.Spec.GetType() == resource.NotifyMail {
		err = d.mail(ctx, m)
	} else {
		err = d.request(ctx, m)
	}
	// A URL may be a secret, and the local port would make each failure differ from the last.
	if e, ok := errors.AsType[*url.Error](err); ok {
		err = e.Err
	}
	if e, ok := errors.AsType[*net.OpError](err); ok {
		err = fmt.Errorf("cannot reach the destination: %w", e.Err)
	}
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("the destination did not respond within %s", timeout)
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
	case resource.NotifyHeartbeat:
		method = http.MethodGet
	case resource.NotifyChat:
		body, err = chatBody(m)
	case resource.NotifyAlertmanager:
		u = u.JoinPath("api/v2/alerts")
		body, err = alertsBody(m, d.Active, time.Now())
	default:
		body, err = protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}.Marshal(m)
	}
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, method, u.String(), bytes.NewReader(body))
	if err != nil {
		return err
	}
	if method == http.MethodPost {
		req.Header.Set("Content-Type", "application/json")
		req.Header.Set("Idempotency-Key", m.GetId())
	}
	client, err := outbound.ClientWith(outbound.Dial, d.Credentials)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	_, unreachable := errors.AsType[*net.OpError](err)
	if _, untrusted := errors.AsType[*tls.CertificateVerificationError](err); unreachable || untrusted {
		return err
	} else if err != nil { // it would quote what another protocol's server has sent
		return errors.New("the destination sent no valid HTTP response")
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("the destination responded with HTTP status %d", resp.StatusCode)
	}
	return nil
}
