package egress

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"time"

	"golang.org/x/net/idna"

	"github.com/berthd/berth/problem"
)

// fallbackDelay is how long a connection attempt runs before the next address is also tried.
const fallbackDelay = 300 * time.Millisecond

// numericHost matches the decimal, octal and hexadecimal forms of IPv4 addresses, which Go treats
// as names and a proxy may treat as addresses.
var numericHost = regexp.MustCompile(`(?i)(^|\.)(\d+|0x[0-9a-f]*)\.?$`)

// Transport returns a guarded copy of http.DefaultTransport.
func (p *Policy) Transport() *http.Transport {
	return p.Guard(http.DefaultTransport.(*http.Transport).Clone())
}

// Guard makes the DialContext and Proxy functions of t enforce the policy, and returns t.
// A blocked request fails with a problem.Error.
func (p *Policy) Guard(t *http.Transport) *http.Transport {
	p = cmp.Or(p, &Policy{})
	dial := p.Dial
	if dial == nil {
		dial = t.DialContext
	}
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	t.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		addresses, err := p.allowedAddresses(ctx, address)
		if err != nil {
			return nil, err
		}
		return dialFirst(ctx, dial, network, addresses)
	}
	if proxyFor := t.Proxy; proxyFor != nil {
		t.Proxy = func(r *http.Request) (*url.URL, error) {
			proxy, err := proxyFor(r)
			if proxy != nil && err == nil {
				err = p.checkProxied(r.Context(), r.URL.Hostname())
			}
			return proxy, err
		}
	}
	return t
}

func (p *Policy) resolve(ctx context.Context, host string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}, nil
	}
	if p.Lookup != nil {
		return p.Lookup(ctx, "ip", host)
	}
	return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
}

// allowedAddresses resolves host:port to at least one allowed ip:port.
func (p *Policy) allowedAddresses(ctx context.Context, address string) ([]string, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	ips, err := p.resolve(ctx, host)
	if len(ips) == 0 {
		return nil, cmp.Or[error](err, &net.DNSError{Name: host, Err: "no such host", IsNotFound: true})
	}
	var allowed []string
	for _, ip := range ips {
		if !p.blocks(ip) {
			allowed = append(allowed, net.JoinHostPort(ip.Unmap().String(), port))
		}
	}
	if len(allowed) == 0 {
		return nil, blockedError(host, ips[0])
	}
	return allowed, nil
}

// checkProxied checks a host that a proxy will dial. A name that does not resolve passes, because
// nodes behind a proxy often have no public DNS.
func (p *Policy) checkProxied(ctx context.Context, host string) error {
	if ascii, err := idna.Lookup.ToASCII(host); err == nil {
		host = ascii // as net/http sends it
	}
	if _, err := netip.ParseAddr(host); err != nil && numericHost.MatchString(host) {
		return problem.New(problem.Invalid, "", "host %q is neither a name nor an IP address in standard notation", host)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	ips, _ := p.resolve(ctx, host)
	if i := slices.IndexFunc(ips, p.blocks); i >= 0 {
		return blockedError(host, ips[i])
	}
	return nil
}

// dialFirst starts staggered attempts and returns the first connection, so that an unreachable
// address family does not stall a download.
func dialFirst(ctx context.Context, dial DialFunc, network string, addresses []string) (conn net.Conn, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		conn net.Conn
		err  error
	}
	results := make(chan result)
	for pending := 0; pending > 0 || len(addresses) > 0; {
		if len(addresses) > 0 {
			address := addresses[0]
			addresses = addresses[1:]
			pending++
			go func() {
				c, err := dial(ctx, network, address)
				results <- result{c, err}
			}()
		}
		select {
		case <-time.After(fallbackDelay):
		case r := <-results:
			pending--
			switch {
			case r.err != nil:
				err = r.err
			case conn != nil:
				r.conn.Close()
			default:
				conn, addresses = r.conn, nil
				cancel()
			}
		}
	}
	if conn != nil {
		return conn, nil
	}
	return nil, err
}
