// Package directory looks up and authenticates users in an LDAP directory or Active Directory,
// always over TLS. A nil Entry without an error means that the directory answered, and has no such
// user. An error means that the answer is unknown. Package people calls it.
package directory

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-ldap/ldap/v3"
	"golang.org/x/sync/semaphore"
)

const (
	// timeout limits a connection attempt, and each request.
	timeout        = 5 * time.Second
	maxConnections = 16
)

// Client connects to a directory. It is safe for concurrent use.
type Client struct {
	config      Config
	schema      schema
	connections *semaphore.Weighted
}

// Query selects a user by Entry.ID or, if that is empty, by name.
type Query struct{ ID, Name string }

// New returns a client. It does not connect, so servers can start while the directory is unreachable.
func New(c Config) (*Client, error) {
	client := &Client{config: c, schema: openLDAP, connections: semaphore.NewWeighted(maxConnections)}
	if c.ActiveDirectory {
		client.schema = activeDirectory
	}
	return client, c.check()
}

// RecheckInterval returns how often known users are to be looked up again.
func (c *Client) RecheckInterval() time.Duration { return cmp.Or(c.config.Recheck, defaultRecheck) }

// Find returns a user, or nil.
func (c *Client) Find(ctx context.Context, q Query) (entry *Entry, err error) {
	err = c.Connect(ctx, func(s *Session) (err error) {
		entry, err = s.Find(q)
		return err
	})
	return entry, err
}

// Authenticate returns a user, or nil if there is none or the password is wrong.
func (c *Client) Authenticate(ctx context.Context, q Query, password string) (entry *Entry, err error) {
	if password == "" { // servers treat a bind without a password as anonymous, and accept it
		return nil, nil
	}
	err = c.Connect(ctx, func(s *Session) error {
		found, err := s.Find(q)
		if found == nil {
			return err
		}
		switch err := s.conn.Bind(found.DN, password); {
		case err == nil:
			entry = found
		case !ldap.IsErrorAnyOf(err, ldap.LDAPResultInvalidCredentials, ldap.LDAPResultInappropriateAuthentication):
			return fmt.Errorf("binding as %s: %w", found.DN, err)
		}
		return nil
	})
	return entry, err
}

// Session is a connection of the search account.
type Session struct {
	client *Client
	conn   *ldap.Conn
}

// Connect calls use with a session on the first replica that accepts the search account.
func (c *Client) Connect(ctx context.Context, use func(*Session) error) error {
	if err := c.connections.Acquire(ctx, 1); err != nil {
		return err
	}
	defer c.connections.Release(1)
	var failures []error
	for _, address := range c.config.URLs {
		conn, err := c.dial(ctx, address)
		if err == nil {
			return c.serve(ctx, conn, use)
		}
		failures = append(failures, fmt.Errorf("%s: %w", address, err))
	}
	return errors.Join(failures...)
}

func (c *Client) serve(ctx context.Context, conn *ldap.Conn, use func(*Session) error) error {
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	return use(&Session{c, conn})
}

func (c *Client) dial(ctx context.Context, address string) (*ldap.Conn, error) {
	u, _ := url.Parse(address) // checked by New
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	raw, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), defaultPorts[u.Scheme])))
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	defer stop()
	config := &tls.Config{ServerName: u.Hostname(), RootCAs: c.config.RootCAs, MinVersion: tls.VersionTLS12}
	transport, implicit := raw, u.Scheme == "ldaps"
	if implicit {
		secured := tls.Client(raw, config)
		if err := secured.HandshakeContext(ctx); err != nil {
			_ = raw.Close()
			return nil, err
		}
		transport = secured
	}
	conn := ldap.NewConn(transport, implicit)
	conn.Start()
	conn.SetTimeout(timeout)
	if !implicit {
		err = conn.StartTLS(config)
	}
	if err == nil {
		err = conn.Bind(c.config.BindDN, c.config.BindPassword)
	}
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}

// Broken reports whether an error of Find will recur for every user of the session.
func Broken(err error) bool { return ldap.IsErrorWithCode(err, ldap.ErrorNetwork) }

// Find returns a user, or nil. It ignores disabled accounts.
func (s *Session) Find(q Query) (*Entry, error) {
	config, schema := s.client.config, s.client.schema
	found, err := s.search(config.UserBase, "(&"+schema.userClass+schema.match(q)+config.UserFilter+")", schema.attributes()...)
	found = slices.DeleteFunc(found, func(e *ldap.Entry) bool { return isDisabled(e, time.Now()) || q.ID == "" && !schema.isNamed(e, q.Name) })
	switch {
	case err != nil || len(found) == 0:
		return nil, err
	case len(found) > 1:
		return nil, fmt.Errorf("both %s and %s match %s", found[0].DN, found[1].DN, schema.match(q))
	}
	entry, err := schema.entry(found[0])
	if err != nil || config.GroupBase == "" {
		return entry, err
	}
	groups, err := s.groups(entry)
	if err != nil {
		return nil, err
	}
	for _, group := range groups {
		entry.Groups = append(entry.Groups, strings.ToValidUTF8(group.GetEqualFoldAttributeValue("cn"), "\uFFFD"))
		if gid, err := strconv.ParseUint(group.GetEqualFoldAttributeValue("gidNumber"), 10, 32); err == nil && entry.Unix != nil {
			entry.Unix.Groups = append(entry.Unix.Groups, uint32(gid))
		}
	}
	return entry, nil
}

// search fails if the base is missing or the result is truncated.
func (s *Session) search(base, filter string, attributes ...string) ([]*ldap.Entry, error) {
	result, err := s.conn.Search(ldap.NewSearchRequest(base, ldap.ScopeWholeSubtree, ldap.NeverDerefAliases, 0, 0, false, filter, attributes, nil))
	if err != nil {
		return nil, fmt.Errorf("searching %s: %w", base, err)
	}
	return result.Entries, nil
}
