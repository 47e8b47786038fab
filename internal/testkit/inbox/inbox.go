// Package inbox runs an SMTP server and an HTTP server on the loopback interface, and keeps what they receive.
// Only tests import it. A test in virtual time starts it outside its bubble.
package inbox

import (
	"bytes"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"io"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/http"
	"net/http/httptest"
	"net/mail"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/emersion/go-sasl"
	"github.com/emersion/go-smtp"
)

// The credentials that the SMTP server accepts. It also accepts mail without any.
const (
	Username = "berth"
	Password = "open-sesame"
)

// The SMTP server refuses the recipient Closed permanently and Full temporarily, a client whose name is not fully
// qualified, and a mail that contains Spam. The HTTP server refuses a body that contains Spam.
const (
	Closed = "closed@example.com"
	Full   = "full@example.com"
	Spam   = "cheap-pills"
)

// Item is a mail or a request.
type Item struct {
	// Path is "mail" for a mail.
	Path   string
	Header http.Header
	Body   string
	// To and User are the recipients and the authenticated user of a mail.
	To   []string
	User string
}

// Inbox is the two servers.
type Inbox struct {
	URL string
	// SMTP is the address that offers STARTTLS, and SMTPS the one with implicit TLS. CA verifies both.
	SMTP, SMTPS, CA string
	// Refuse makes both servers return a temporary error.
	Refuse atomic.Bool

	close func()
	mu    sync.Mutex
	items []Item
}

// Start starts the servers. received is called for each item, and may be nil.
func Start(received func(Item)) (*Inbox, error) {
	in := &Inbox{}
	add := func(item Item) {
		in.mu.Lock()
		defer in.mu.Unlock()
		if in.items = append(in.items, item); received != nil {
			received(item)
		}
	}
	plain, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	secure, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, errors.Join(err, plain.Close())
	}
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); in.Refuse.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		} else if bytes.Contains(body, []byte(Spam)) {
			w.WriteHeader(http.StatusBadRequest)
		} else {
			add(Item{Path: r.URL.Path, Header: r.Header, Body: string(body)})
		}
	}))
	lender := httptest.NewTLSServer(nil) // its certificate is valid for 127.0.0.1
	lender.Close()
	server := smtp.NewServer(smtp.BackendFunc(func(c *smtp.Conn) (smtp.Session, error) {
		if !strings.Contains(c.Hostname(), ".") {
			return nil, &smtp.SMTPError{Code: 504, Message: "need a fully qualified host name"}
		}
		return &session{in: in, add: add, implicit: c.Conn().LocalAddr().String() == secure.Addr().String()}, nil
	}))
	server.Domain, server.TLSConfig = "inbox.test", &tls.Config{Certificates: lender.TLS.Certificates}
	var wg sync.WaitGroup
	wg.Go(func() { _ = server.Serve(plain) })
	wg.Go(func() { _ = server.Serve(tls.NewListener(secure, server.TLSConfig)) })
	in.URL, in.SMTP, in.SMTPS = web.URL, plain.Addr().String(), secure.Addr().String()
	in.CA = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: lender.Certificate().Raw}))
	in.close = func() {
		_ = errors.Join(server.Close(), plain.Close(), secure.Close())
		web.Close()
		wg.Wait()
	}
	return in, nil
}

// Close stops the servers.
func (in *Inbox) Close() { in.close() }

// Items returns what has been received at a path, oldest first.
func (in *Inbox) Items(path string) []Item {
	in.mu.Lock()
	defer in.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(in.items), func(item Item) bool { return item.Path != path })
}

type session struct {
	in       *Inbox
	add      func(Item)
	to       []string
	user     string
	implicit bool
}

// AuthMechanisms advertises, as many servers do, mechanisms that the account cannot use. With implicit TLS, only LOGIN works.
func (s *session) AuthMechanisms() []string {
	if s.implicit {
		return []string{"NTLM", sasl.Login}
	}
	return []string{"CRAM-MD5", "NTLM", sasl.Plain}
}

func (s *session) Auth(mechanism string) (sasl.Server, error) {
	check := func(_, user, password string) error {
		if user != Username || password != Password {
			return smtp.ErrAuthFailed
		}
		s.user = user
		return nil
	}
	switch {
	case mechanism == sasl.Plain && !s.implicit:
		return sasl.NewPlainServer(check), nil
	case mechanism == sasl.Login && s.implicit:
		return &login{check: check}, nil
	}
	return nil, smtp.ErrAuthFailed
}

// login is the server of the mechanism LOGIN.
type login struct {
	check sasl.PlainAuthenticator
	user  string
}

func (l *login) Next(response []byte) (challenge []byte, done bool, err error) {
	switch {
	case len(response) == 0:
		return []byte("Username:"), false, nil
	case l.user == "":
		l.user = string(response)
		return []byte("Password:"), false, nil
	}
	return nil, true, l.check("", l.user, string(response))
}

func (s *session) Mail(string, *smtp.MailOptions) error {
	if s.in.Refuse.Load() {
		return &smtp.SMTPError{Code: 451, Message: "try again later"}
	}
	return nil
}

func (s *session) Rcpt(to string, _ *smtp.RcptOptions) error {
	if code := map[string]int{Closed: 550, Full: 452}[to]; code != 0 {
		return &smtp.SMTPError{Code: code, Message: "mailbox unavailable"}
	}
	s.to = append(s.to, to)
	return nil
}

func (s *session) Data(r io.Reader) error {
	raw, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	if bytes.Contains(raw, []byte(Spam)) {
		return &smtp.SMTPError{Code: 550, Message: "spam"}
	}
	m, err := mail.ReadMessage(bytes.NewReader(raw))
	if err != nil {
		return err
	}
	header := http.Header(m.Header)
	subject, err := new(mime.WordDecoder).DecodeHeader(header.Get("Subject"))
	if err != nil {
		return err
	}
	header.Set("Subject", subject)
	body, err := io.ReadAll(quotedprintable.NewReader(m.Body))
	s.add(Item{Path: "mail", Header: header, Body: strings.ReplaceAll(string(body), "\r\n", "\n"), To: s.to, User: s.user})
	return err
}

func (s *session) Reset()        { s.to = nil }
func (s *session) Logout() error { return nil }
