// Package egresstest checks that a downloader honours its egress.Policy. The resolver and the
// dialer are fakes that open no socket. Only tests import it.
package egresstest

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/berthd/berth/drivers/egress"
	"github.com/berthd/berth/problem"
)

// Host is the host that fetch must request. Only the fake resolver maps it to a link-local address,
// so a downloader that ignores its policy stays on loopback.
const Host = "localhost:32699"

// Run calls fetch with policies under which Host resolves or redirects to a link-local address.
func Run(t *testing.T, fetch func(*testing.T, *egress.Policy) error) {
	for _, name := range []string{"DNS answer", "redirect", "allowed"} {
		t.Run(name, func(t *testing.T) {
			n := &network{redirect: name != "DNS answer"}
			policy := &egress.Policy{Lookup: n.lookup, Dial: n.dial}
			allowed := name == "allowed"
			if allowed {
				policy.AllowAddresses = []netip.Prefix{netip.PrefixFrom(linkLocal, 32)}
			}
			err := fetch(t, policy)
			if n.reached.Load() != allowed {
				t.Fatalf("link-local address dialed: %t (error: %v)", n.reached.Load(), err)
			}
			if !allowed && (!problem.Is(err, problem.Invalid) || !strings.Contains(problem.From(err).Remedy, "allow_addresses")) {
				t.Errorf("got %v, want a permanent error that names the setting", err)
			}
		})
	}
}

var linkLocal = netip.MustParseAddr("169.254.7.7")

type network struct {
	redirect bool
	reached  atomic.Bool
}

func (n *network) lookup(_ context.Context, _, host string) ([]netip.Addr, error) {
	if n.redirect && host == "localhost" {
		return []netip.Addr{netip.MustParseAddr("192.0.2.1")}, nil
	}
	return []netip.Addr{linkLocal}, nil
}

// dial returns a pipe that answers one HTTP request.
func (n *network) dial(_ context.Context, _, address string) (net.Conn, error) {
	status := "307 Temporary Redirect\r\nLocation: http://target.invalid/file"
	if strings.HasPrefix(address, linkLocal.String()) {
		n.reached.Store(true)
		status = "404 Not Found"
	}
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		r := bufio.NewReader(server)
		const tlsHandshake = 0x16 // registry clients try TLS first, and fall back after a plain response
		if first, err := r.Peek(1); err == nil && first[0] != tlsHandshake {
			_, _ = http.ReadRequest(r)
		}
		_, _ = io.WriteString(server, "HTTP/1.1 "+status+"\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
	}()
	return client, nil
}
