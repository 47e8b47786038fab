package balancer

import (
	"bufio"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (ca *testCA) pem() string { return encodePEM("CERTIFICATE", ca.cert.Raw) }

// secureInstance has a certificate for web.default.berth, requires one of its clients, and answers with their subject.
func (l *lab) secureInstance(ca *testCA) *berthv1.ServiceInstance {
	listener, instance := l.listen("secure")
	svid := ca.issue("/server", time.Hour, "web")
	pair, err := tls.X509KeyPair([]byte(svid.GetChain()), []byte(svid.GetKey()))
	check(l.t, err)
	server := &http.Server{
		TLSConfig: &tls.Config{Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: trusting("", ca.cert).RootCAs},
		ErrorLog:  log.New(io.Discard, "", 0),
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Upgrade") != "" {
				echoWebSocket(w, r)
				return
			}
			w.Header().Set("Connection", "close")
			fmt.Fprint(w, r.Proto, " ", r.TLS.ServerName, " ", r.TLS.PeerCertificates[0].Subject.Names[0].Value)
		}),
	}
	go server.ServeTLS(listener, "", "")
	return instance
}

func TestTLSToBackends(t *testing.T) {
	t.Parallel()
	l, ca := newLab(t), newTestCA(t)
	present := func(name string) {
		svid := ca.issue(name, time.Hour)
		l.setCertificate(traffickind.BackendCertificates, "client", svid.GetChain(), svid.GetKey())
		l.status.Certificates[0].Name = "client"
	}
	present("/first")
	web := l.secureInstance(ca)
	route := func(path, name, authority, more string) string {
		return fmt.Sprintf(`{'path': '%s', 'retries': 0, 'backend_tls': {'server_name': '%s.default.berth', 'ca': %q, 'secret': 'client'}, %s}`, path, name, authority, more)
	}
	const service = `'service': 'web'`
	l.routes("%s", strings.Join([]string{
		route("/h1", "web", ca.pem(), service), route("/h2", "web", ca.pem(), service+`, 'backend_protocol': 'http2'`),
		route("/name", "other", ca.pem(), service), route("/ca", "web", newTestCA(t).pem(), service), route("/system", "web", "", service),
		route("/fixed", "web", ca.pem(), `'backend_protocol': 'http2', 'check': {'path': '/', 'interval': '2s'}, 'backends': [{'addresses': ['`+addressOf(web)+`']}]`),
	}, ","))
	l.start()
	workers := fmt.Sprint(l.workers())
	l.serve("web", web)
	for path, want := range map[string]string{"/h1": "HTTP/1.1", "/h2": "HTTP/2.0"} {
		if got := l.get(path); got.body != want+" web.default.berth spiffe://c1/first" {
			t.Errorf("%s: %+v", path, got)
		}
		_, err := pingWebSocket(t, l.at(8080)+path, nil)
		check(t, err)
	}
	for _, path := range []string{"/name", "/ca", "/system"} {
		if got := l.get(path); got.status != http.StatusServiceUnavailable {
			t.Errorf("%s: %+v", path, got)
		}
	}
	l.applying(func() { present("/second") })
	for _, path := range []string{"/h1", "/fixed"} {
		if got := l.get(path); !strings.HasSuffix(got.body, "/second") || fmt.Sprint(l.workers()) != workers {
			t.Errorf("%s after the renewal: %+v, workers %v instead of %s", path, got, l.workers(), workers)
		}
	}
}

func TestClientCertificates(t *testing.T) {
	t.Parallel()
	l, ca := newLab(t), newTestCA(t)
	l.serve("web", l.instance("web"))
	roots := []*x509.Certificate{l.certify("required", "a.test"), l.certify("optional", "b.test")}
	l.declare(`{'listeners': [{'name': 'required', 'port': 8443, 'tls': {'client_ca': %q}, 'routes': [{'path': '/late', 'service': 'late'}, {'service': 'web'}]},
		{'name': 'optional', 'port': 8444, 'tls': {'client_ca': %[1]q, 'client_optional': true}, 'routes': [{'service': 'web'}]}]}`, ca.pem())
	l.start()
	l.withoutReload(func() { roots[0] = l.certify("required", "a.test") })
	const header = "X-Forwarded-Tls-Client-"
	client := func(listener int, svid *berthv1.SVID) func(path string) answer {
		config := trusting(roots[listener].DNSNames[0], roots[listener])
		config.GetClientCertificate, config.ClientSessionCache = ca.clientTLS(svid, "").GetClientCertificate, tls.NewLRUClientSessionCache(1)
		c := &http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
		return func(path string) answer {
			return l.do(c, "GET", "https://"+l.at(8443+listener)+path, header+"Subject", "forged", "X_Forwarded_Tls_Client_Cert", "forged")
		}
	}
	alice := ca.issue("/alice", time.Hour, slices.Repeat([]string{"large"}, 150)...)
	isAlice := func(a answer) {
		t.Helper()
		block, _ := pem.Decode([]byte(alice.GetChain()))
		if a.Header.Get(header+"Subject") != "description=spiffe://c1/alice" || a.Header.Get(header+"Cert") != base64.StdEncoding.EncodeToString(block.Bytes) || strings.Contains(a.body, "forged") {
			t.Errorf("with a certificate: %+v", a)
		}
	}
	for listener := range roots {
		get := client(listener, alice)
		isAlice(get("/"))
		isAlice(get("/resumed"))
		for _, svid := range []*berthv1.SVID{ca.issue("/expired", -time.Minute), newTestCA(t).issue("/stranger", time.Hour)} {
			if got := client(listener, svid)("/"); got.err == nil {
				t.Errorf("listener %d accepts %s", listener, svid.GetId())
			}
		}
		if got := client(listener, nil)("/"); (got.Instance == "web") != (listener == 1) || strings.Contains(got.body, header) {
			t.Errorf("listener %d without a certificate: %+v", listener, got)
		}
	}
	// An upload that fills HAProxy's buffer leaves space for the certificate.
	config := trusting("a.test", roots[0])
	config.GetClientCertificate, config.DynamicRecordSizingDisabled = ca.clientTLS(alice, "").GetClientCertificate, true
	conn := tls.Client(l.dial(8443), config)
	fmt.Fprintf(conn, "POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 40000\r\n\r\n%40000s", "")
	if status, err := bufio.NewReader(conn).ReadString('\n'); !strings.Contains(status, " 200 ") {
		t.Errorf("upload: %q, %v", status, err)
	}

	held := make(chan answer, 1)
	go func() { held <- client(0, alice)("/late") }()
	l.eventually("the request is held", func() bool { return l.traffic("late").held == 1 })
	l.serve("late", l.instance("late"))
	isAlice(<-held)
}

// intermediate returns a CA that ca has signed.
func (ca *testCA) intermediate(name string) *testCA {
	next := newTestCA(ca.t)
	template := &x509.Certificate{Subject: pkix.Name{CommonName: name}, NotAfter: ca.cert.NotAfter, IsCA: true, BasicConstraintsValid: true}
	der, err := x509.CreateCertificate(rand.Reader, template, ca.cert, next.key.Public(), ca.key)
	check(ca.t, err)
	next.cert, err = x509.ParseCertificate(der)
	check(ca.t, err)
	return next
}

func TestIntermediateCAWithoutRoot(t *testing.T) {
	t.Parallel()
	l, root := newLab(t), newTestCA(t)
	ca, sibling := root.intermediate("ours"), root.intermediate("theirs")
	own := ca.issue("/lb", time.Hour)
	l.setCertificate(traffickind.BackendCertificates, "client", own.GetChain(), own.GetKey())
	l.status.Certificates[0].Name = "client"
	server := l.certify("https", "a.test")
	l.serve("web", l.secureInstance(ca))
	l.declare(`{'access_log': true, 'listeners': [{'name': 'https', 'port': 8443, 'tls': {'client_ca': %q}, 'routes': [
		{'path': '/name', 'service': 'web', 'retries': 0, 'backend_tls': {'server_name': 'other.test', 'ca': %[1]q, 'secret': 'client'}},
		{'service': 'web', 'backend_tls': {'server_name': 'web.default.berth', 'ca': %[1]q, 'secret': 'client'}}]}]}`,
		"\ufeff"+strings.ReplaceAll(ca.pem(), "\n", "\r\n  "))
	l.start()
	get := func(issuer *testCA, path string) answer {
		svid, config := issuer.issue("/alice", time.Hour), trusting("a.test", server)
		svid.Chain += issuer.pem() + root.pem()
		config.GetClientCertificate = issuer.clientTLS(svid, "").GetClientCertificate
		return l.do(&http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}, "GET", "https://"+l.at(8443)+path)
	}
	if got := get(ca, "/"); got.status != http.StatusOK {
		t.Errorf("a client of the CA: %+v", got)
	}
	if got := get(sibling, "/"); got.err == nil {
		t.Errorf("a client of another CA with the same root: %+v", got)
	}
	get(ca, "/name")
	l.eventually("the access log has the TLS error", func() bool {
		b, _ := os.ReadFile(l.output)
		return strings.Contains(string(b), `"backend_connection":"Server presented an SSL certificate different from`)
	})
}

func TestCertificatesChangeWithoutReload(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	const spec = `{'listeners': [{'name': 'https', 'port': 8443, 'tls': {}, 'routes': [{'service': 'web'}]}]}`
	serves := func(host string, want *x509.Certificate) {
		t.Helper()
		conn, err := tls.Dial("tcp", l.at(8443), &tls.Config{ServerName: host, InsecureSkipVerify: true})
		check(t, err)
		defer conn.Close()
		if got := conn.ConnectionState().PeerCertificates[0]; !got.Equal(want) {
			t.Errorf("%q gets another certificate, for %s", host, got.DNSNames)
		}
	}
	a := l.certify("https", "a.test")
	l.declare(spec)
	l.start()
	b := l.certify("https", "*.b.test")
	l.withoutReload(func() { l.declare(spec) })
	l.restartAgent(false)
	serves("", a)
	serves("a.test", a)
	serves("x.b.test", b)
	l.status.Certificates = l.status.Certificates[1:]
	l.withoutReload(func() { l.declare(spec) })
	serves("", b)
	serves("a.test", b)
}
