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
	"strconv"
	"sync"
	"time"
	"unicode/utf8"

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
	dial, proxyFor := t.DialContext, t.Proxy
	// The operator has chosen the proxy, which is usually on the management network.
	proxies := sync.OnceValue(func() []string { return proxyAddresses(proxyFor) })
	t.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		if slices.Contains(proxies(), address) {
			return p.For(false).dialWith(ctx, dial, network, address)
		}
		return p.dialWith(ctx, dial, network, address)
	}
	if proxyFor == nil {
		return t
	}
	t.Proxy = func(r *http.Request) (*url.URL, error) {
		proxy, err := proxyFor(r)
		switch address := addressOf(r.URL); {
		case err != nil:
		case proxy != nil:
			err = p.checkProxied(r.Context(), address)
		case slices.Contains(proxies(), address): // a request to the proxy itself gets no exemption
			_, err = p.allowedAddresses(r.Context(), address)
		}
		return proxy, err
	}
	return t
}

// DialContext connects to an address that the policy allows.
func (p *Policy) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	return cmp.Or(p, &Policy{}).dialWith(ctx, nil, network, address)
}

// dialWith resolves address once, and passes the allowed results to dial, which may be nil.
func (p *Policy) dialWith(ctx context.Context, dial DialFunc, network, address string) (net.Conn, error) {
	addresses, err := p.allowedAddresses(ctx, address)
	switch {
	case err != nil:
		return nil, err
	case p.Dial != nil:
		dial = p.Dial
	case dial == nil:
		dial = new(net.Dialer).DialContext
	}
	return dialFirst(ctx, dial, network, addresses)
}

// proxyAddresses returns the addresses of the proxies for HTTP and HTTPS. proxyFor may be nil.
func proxyAddresses(proxyFor func(*http.Request) (*url.URL, error)) (addresses []string) {
	if proxyFor == nil {
		return nil
	}
	for _, scheme := range []string{"http", "https"} {
		if proxy, _ := proxyFor(&http.Request{URL: &url.URL{Scheme: scheme, Host: "berth.invalid"}}); proxy != nil {
			addresses = append(addresses, addressOf(proxy))
		}
	}
	return addresses
}

var defaultPorts = map[string]string{"https": "443", "socks5": "1080", "socks5h": "1080"}

// addressOf returns the host:port of a URL as net/http dials it.
func addressOf(u *url.URL) string {
	host := u.Hostname()
	if ascii, err := idna.Lookup.ToASCII(host); err == nil && utf8.RuneCountInString(host) != len(host) {
		host = ascii
	}
	return net.JoinHostPort(host, cmp.Or(u.Port(), defaultPorts[u.Scheme], "80"))
}

// splitAddress splits host:port.
func splitAddress(address string) (host string, port uint16, err error) {
	host, text, err := net.SplitHostPort(address)
	if err != nil {
		return "", 0, err
	}
	number, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return "", 0, problem.New(problem.Invalid, "", "invalid port %.20q", text)
	}
	return host, uint16(number), nil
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
func (p *Policy) allowedAddresses(ctx context.Context, address string) (allowed []string, _ error) {
	host, port, err := splitAddress(address)
	if err != nil {
		return nil, err
	}
	ips, err := p.resolve(ctx, host)
	if len(ips) == 0 {
		return nil, cmp.Or[error](err, &net.DNSError{Name: host, Err: "no such host", IsNotFound: true})
	}
	var blocked error
	for _, ip := range ips {
		target := netip.AddrPortFrom(ip.Unmap(), port)
		if err := p.Check(target); err != nil {
			blocked = cmp.Or(blocked, err)
		} else {
			allowed = append(allowed, target.String())
		}
	}
	if len(allowed) == 0 {
		return nil, blocked
	}
	return allowed, nil
}

// checkProxied checks an address that a proxy will dial. A name that does not resolve passes, because
// nodes behind a proxy often have no public DNS.
func (p *Policy) checkProxied(ctx context.Context, address string) error {
	host, port, err := splitAddress(address)
	if err != nil {
		return err
	}
	if _, err := netip.ParseAddr(host); err != nil && numericHost.MatchString(host) {
		return problem.New(problem.Invalid, "", "host %q is neither a name nor an IP address in standard notation", host)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	ips, _ := p.resolve(ctx, host)
	for _, ip := range ips {
		if err := p.Check(netip.AddrPortFrom(ip, port)); err != nil {
			return err
		}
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
