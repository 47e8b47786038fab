package artifact

import (
	"cmp"
	"context"
	"crypto/subtle"
	"crypto/tls"
	"encoding/base64"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"sync"
	"sync/atomic"

	"github.com/berthd/berth/problem"
)

// gitProxy is an HTTP proxy that sends the requests of one checkout through a guarded transport.
type gitProxy struct {
	transport *http.Transport
	address   string
	password  string // keeps other local processes out
	lastError atomic.Pointer[error]
}

func basicAuth(user, password string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+password))
}

func (p *gitProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch {
	case subtle.ConstantTimeCompare([]byte(r.Header.Get("Proxy-Authorization")), []byte(basicAuth("git", p.password))) != 1:
		w.WriteHeader(http.StatusProxyAuthRequired)
	case r.Method == http.MethodConnect:
		if err := p.tunnel(w, r); err != nil {
			p.fail(w, r, err)
		}
	default:
		_ = http.NewResponseController(w).EnableFullDuplex() // a git server may respond before the request ends
		forward := httputil.ReverseProxy{
			Rewrite: func(*httputil.ProxyRequest) {}, Transport: p.transport,
			ErrorHandler: p.fail, ErrorLog: log.New(io.Discard, "", 0),
		}
		forward.ServeHTTP(w, r)
	}
}

func (p *gitProxy) fail(w http.ResponseWriter, _ *http.Request, err error) {
	p.lastError.Store(&err)
	w.WriteHeader(http.StatusBadGateway)
}

// tunnel serves a CONNECT request until either side closes its connection.
func (p *gitProxy) tunnel(w http.ResponseWriter, r *http.Request) error {
	target := r.Clone(r.Context())
	target.URL.Scheme = "https"
	upstream, err := p.transport.Proxy(target)
	if err != nil {
		return err
	}
	var remote net.Conn
	if upstream == nil {
		remote, err = p.transport.DialContext(r.Context(), "tcp", r.URL.Host)
	} else {
		remote, err = p.connectThrough(upstream, r)
	}
	if err != nil {
		return err
	}
	defer remote.Close()
	client, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return err
	}
	if upstream == nil { // otherwise git reads the upstream proxy's response
		_, _ = io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n")
	}
	relay := func(to net.Conn, from io.Reader) {
		_, _ = io.Copy(to, from)
		to.Close()
	}
	var wg sync.WaitGroup
	wg.Go(func() { relay(remote, buffered) })
	relay(client, remote)
	wg.Wait()
	return nil
}

// connectThrough forwards a CONNECT request to the proxy in the agent's environment.
func (p *gitProxy) connectThrough(upstream *url.URL, r *http.Request) (net.Conn, error) {
	port, ok := map[string]string{"http": "80", "https": "443"}[upstream.Scheme]
	if !ok {
		return nil, problem.New(problem.Unsupported, "source", "git artifacts cannot use the %s proxy in HTTPS_PROXY", upstream.Scheme).
			WithRemedy("set http.proxy in the node's git configuration")
	}
	conn, err := p.transport.DialContext(r.Context(), "tcp", net.JoinHostPort(upstream.Hostname(), cmp.Or(upstream.Port(), port)))
	if err != nil {
		return nil, err
	}
	if upstream.Scheme == "https" {
		conn = tls.Client(conn, &tls.Config{ServerName: upstream.Hostname()})
	}
	connect := &http.Request{Method: http.MethodConnect, URL: &url.URL{Host: r.URL.Host}, Header: http.Header{}}
	if user := upstream.User; user != nil {
		password, _ := user.Password()
		connect.Header.Set("Proxy-Authorization", basicAuth(user.Username(), password))
	}
	defer context.AfterFunc(r.Context(), func() { conn.Close() })()
	if err := connect.Write(conn); err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}
