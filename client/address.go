package client

import (
	"crypto/tls"
	"net"
	"net/url"
	"strconv"
	"strings"
	"unicode"

	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"

	"github.com/berthd/berth/problem"
)

const (
	// defaultPort is the servers' gRPC port.
	defaultPort = "7461"
	// scheme is the gRPC scheme of the resolver, which holds a static address list.
	scheme = "berth"
)

// ParseAddress parses a comma-separated list of server addresses and fills in defaults. It rejects
// URLs, which belong to the REST API on another port.
func ParseAddress(text string) ([]string, error) {
	if strings.TrimSpace(text) == "" {
		return []string{DefaultAddress}, nil
	}
	var addresses []string
	for entry := range strings.SplitSeq(text, ",") {
		address, err := parseOne(strings.TrimSpace(entry))
		if err != nil {
			return nil, err
		}
		addresses = append(addresses, address)
	}
	return addresses, nil
}

func parseOne(text string) (string, error) {
	invalid := func(format string, args ...any) error {
		return problem.New(problem.Invalid, strconv.Quote(text), format, args...).
			WithRemedy("use host:port, such as %s", DefaultAddress)
	}
	switch {
	case text == "":
		return "", invalid("one of the server addresses is empty")
	case strings.Contains(text, "://"):
		host := "the server's host"
		if u, err := url.Parse(text); err == nil && u.Hostname() != "" {
			host = net.JoinHostPort(u.Hostname(), defaultPort)
		}
		return "", problem.New(problem.Invalid, text, "the server address is a URL, but this client uses gRPC, not HTTP").
			WithRemedy("use the gRPC address: %s", host)
	}
	host, port, err := net.SplitHostPort(text)
	if err != nil {
		// A host without a port. Brackets around an IPv6 address are optional.
		host, port = strings.Trim(text, "[]"), defaultPort
		if strings.Contains(host, ":") && net.ParseIP(host) == nil {
			return "", invalid("invalid server address")
		}
	}
	if host == "" {
		host = "127.0.0.1"
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return "", invalid("invalid port %q in the server address: must be a number from 1 to 65535", port)
	}
	if strings.ContainsFunc(host, notInHost) {
		return "", invalid("invalid host name %q", host)
	}
	return net.JoinHostPort(host, port), nil
}

// notInHost reports whether r is invalid in a host name or IP address.
func notInHost(r rune) bool {
	return unicode.IsSpace(r) || unicode.IsControl(r) || strings.ContainsRune("/?#@[]", r)
}

// newResolver returns a static resolver. gRPC tries the addresses in order.
func newResolver(addresses []string, config *tls.Config) resolver.Builder {
	r := manual.NewBuilderWithScheme(scheme)
	var state resolver.State
	for _, a := range addresses {
		name := a
		if config != nil && config.ServerName != "" {
			name = config.ServerName // gRPC prefers the address's ServerName to the one in tls.Config
		}
		state.Endpoints = append(state.Endpoints, resolver.Endpoint{Addresses: []resolver.Address{{Addr: a, ServerName: name}}})
	}
	r.InitialState(state)
	return r
}
