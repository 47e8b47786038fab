package deliver

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/textproto"

	"github.com/wneessen/go-mail"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/outbound"
)

// maxReplies bounds the bytes that a mail server may send, including its certificates.
const maxReplies = 256 << 10

func (d Destination) mail(ctx context.Context, m *berthv1.NotificationMessage) error {
	spec, msg := d.Spec.GetMail(), mail.NewMsg()
	if err := errors.Join(msg.From(spec.GetFrom()), msg.To(spec.GetTo()...)); err != nil {
		return err
	}
	msg.Subject("[Berth] " + m.GetTitle())
	msg.SetMessageIDWithValue(m.GetId() + "@berth.invalid")
	msg.SetDateWithValue(m.GetTime().AsTime())
	msg.SetGenHeader("Auto-Submitted", "auto-generated")
	msg.SetUserAgent("Berth")
	msg.SetBodyString(mail.TypeTextPlain, text(m))
	client, err := d.mailClient(ctx)
	if err != nil {
		return err
	}
	err = client.DialAndSendWithContext(ctx, msg)
	if msg.IsDelivered() { // a later error must not cause a second copy
		return nil
	} else if _, other := errors.AsType[textproto.ProtocolError](err); other { // it would quote what the server has sent
		return errors.New("the destination sent no valid SMTP response")
	}
	return err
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
		conn, err := outbound.Dial(dialing, network, spec.GetServer())
		if err != nil {
			return nil, err
		}
		context.AfterFunc(ctx, func() { _ = conn.Close() })
		if spec.GetTls() == "implicit" {
			return tls.Client(&limitedConn{conn, maxReplies}, config), nil
		}
		return &limitedConn{conn, maxReplies}, nil
	}
	policy, auth := mail.NoTLS, mail.SMTPAuthPlain // PLAIN is refused without TLS, except on localhost
	if spec.GetTls() != "implicit" && spec.GetTls() != "none" {
		policy, auth = mail.TLSMandatory, mail.SMTPAuthAutoDiscover
	}
	if d.Credentials["username"] == "" {
		auth = mail.SMTPAuthNoAuth
	}
	return mail.NewClient(config.ServerName, mail.WithDialContextFunc(dial), mail.WithTLSConfig(config), mail.WithTLSPolicy(policy), mail.WithTimeout(timeout),
		mail.WithSMTPAuth(auth), mail.WithUsername(d.Credentials["username"]), mail.WithPassword(d.Credentials["password"]))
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
