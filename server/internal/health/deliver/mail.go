package deliver

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/textproto"
	"os"
	"strings"
	"time"

	"github.com/wneessen/go-mail"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/outbound"
)

// maxReplies bounds the bytes that a mail server may send, including its certificates.
const maxReplies = 256 << 10

// greylisting is how long a message waits for a recipient that is refused temporarily, before the others get it.
const greylisting = 10 * time.Minute

func (d Destination) mail(ctx context.Context, m *berthv1.NotificationMessage) error {
	client, err := d.mailClient(ctx)
	if err != nil {
		return err
	}
	if err := client.DialWithContext(ctx); errors.As(err, new(textproto.ProtocolError)) { // it would quote what the server has sent
		return errors.New("the destination sent no valid SMTP response")
	} else if err != nil {
		return err
	}
	defer client.Close()
	to := d.Spec.GetMail().GetTo()
	err = d.mailTo(client, m, to...)
	e, ok := errors.AsType[*mail.SendError](err)
	if !ok || e.Reason != mail.ErrSMTPRcptTo || len(to) == 1 || e.IsTemp() && time.Since(m.GetTime().AsTime()) < greylisting {
		return err
	}
	// One closed mailbox must not cost the other recipients their alerts.
	var refused []string
	for _, address := range to {
		if d.mailTo(client, m, address) != nil {
			refused = append(refused, address)
		}
	}
	switch len(refused) {
	case 0:
		return nil
	case len(to):
		return err
	}
	return fmt.Errorf("%w: the mail server has refused %s", ErrPartial, strings.Join(refused, ", "))
}

func (d Destination) mailTo(client *mail.Client, m *berthv1.NotificationMessage, to ...string) error {
	msg := mail.NewMsg()
	if err := errors.Join(msg.From(d.Spec.GetMail().GetFrom()), msg.To(to...)); err != nil {
		return err
	}
	msg.Subject("[Berth] " + m.GetTitle())
	msg.SetMessageIDWithValue(m.GetId() + "@" + d.senderDomain())
	msg.SetDateWithValue(m.GetTime().AsTime())
	msg.SetGenHeader("Auto-Submitted", "auto-generated")
	msg.SetUserAgent("Berth")
	msg.SetBodyString(mail.TypeTextPlain, text(m))
	err := client.Send(msg)
	if msg.IsDelivered() { // a later error must not cause a second copy
		return nil
	} else if e, ok := errors.AsType[*mail.SendError](err); ok && e.Reason == mail.ErrSMTPDataClose && e.ErrorCode()/100 == 5 {
		return refusal{err}
	}
	return err
}

func (d Destination) senderDomain() string {
	_, domain, _ := strings.Cut(d.Spec.GetMail().GetFrom(), "@")
	return domain
}

// heloName returns a fully qualified name for this host, because many mail servers refuse any other.
func (d Destination) heloName() string {
	host, _ := os.Hostname()
	if !strings.Contains(host, ".") || strings.HasPrefix(host, "localhost") {
		return "berth." + d.senderDomain()
	}
	return host
}

// mailClient returns a client whose connection is closed when ctx is cancelled.
func (d Destination) mailClient(ctx context.Context) (*mail.Client, error) {
	spec := d.Spec.GetMail()
	config, err := outbound.TLSConfig(d.Credentials)
	if err != nil {
		return nil, err
	}
	config.ServerName, _, _ = net.SplitHostPort(spec.GetServer()) // it was validated
	dial := func(dialing context.Context, network, _ string) (net.Conn, error) {
		conn, err := d.Egress.DialContext(dialing, network, spec.GetServer())
		if err != nil {
			return nil, err
		}
		context.AfterFunc(ctx, func() { _ = conn.Close() })
		if spec.GetTls() == "implicit" {
			return tls.Client(&limitedConn{conn, maxReplies}, config), nil
		}
		return &limitedConn{conn, maxReplies}, nil
	}
	// Servers often advertise mechanisms, such as NTLM, that the account cannot use. These two are refused without
	// TLS, except on localhost.
	policy, auth := mail.NoTLS, mail.WithOpportunisticSMTPAuth(mail.SMTPAuthPlain, mail.SMTPAuthLogin)
	if spec.GetTls() != "implicit" && spec.GetTls() != "none" {
		policy = mail.TLSMandatory
	}
	if d.Credentials["username"] == "" {
		auth = mail.WithSMTPAuth(mail.SMTPAuthNoAuth)
	}
	return mail.NewClient(config.ServerName, mail.WithDialContextFunc(dial), mail.WithTLSConfig(config), mail.WithTLSPolicy(policy), mail.WithTimeout(timeout),
		mail.WithHELO(d.heloName()), auth, mail.WithUsername(d.Credentials["username"]), mail.WithPassword(d.Credentials["password"]))
}

// limitedConn fails once too much has been read, because the SMTP client buffers a reply of any length.
type limitedConn struct {
	net.Conn
	left int
}

func (c *limitedConn) Read(b []byte) (int, error) {
	if c.left <= 0 {
		return 0, errors.New("the mail server has sent too much")
	}
	n, err := c.Conn.Read(b)
	c.left -= n
	return n, err
}
