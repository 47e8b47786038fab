package haproxy

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	mathrand "math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// region is a cluster with a CA, and the input of its gateway.
type region struct {
	*testing.T
	*GatewayInput
	name string
	ca   *x509.Certificate
	key  *ecdsa.PrivateKey
	info *berthv1.PeerInfo
}

func pemOf(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

func (r *region) must(err error) {
	if r.Helper(); err != nil {
		r.Fatal(err)
	}
}

func newRegion(t *testing.T, name string) *region {
	r := &region{T: t, name: name}
	r.key, _ = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, r.key.Public(), r.key)
	r.must(err)
	r.ca, _ = x509.ParseCertificate(der)

	// An address of its own keeps the free ports free.
	ip, ports := netip.AddrFrom4([4]byte{127, 77, byte(mathrand.N(256)), byte(1 + mathrand.N(254))}), [3]uint32{}
	for i := range ports {
		l, err := net.Listen("tcp", ip.String()+":0")
		r.must(err)
		defer l.Close()
		ports[i] = uint32(l.Addr().(*net.TCPAddr).Port)
	}
	r.info = &berthv1.PeerInfo{TrustDomain: name, Bundle: pemOf("CERTIFICATE", der), Gateways: []*berthv1.GatewayInfo{
		{Id: "default/main", Endpoints: []string{fmt.Sprint(ip, ":", ports[0])}}, {Id: "shop/back", Tenant: true},
	}}
	r.GatewayInput = &GatewayInput{
		Routes:    &berthv1.GatewayRoutes{Spec: &berthv1.PeerGateway{Port: ports[0], HttpPort: ports[1]}, Region: name, Id: "default/main"},
		Addresses: []netip.Addr{ip}, Health: netip.AddrPortFrom(ip, uint16(ports[2])), Instances: map[string][]*berthv1.ServiceInstance{},
		SVID: r.issue("spiffe://"+name+"/ns/default/peer_gateway/main", "*."+GatewayDomain("default/main")),
	}
	return r
}

func (r *region) issue(id string, dnsNames ...string) *berthv1.SVID {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: big.NewInt(2), NotBefore: r.ca.NotBefore, NotAfter: r.ca.NotAfter, DNSNames: dnsNames,
		Subject: pkix.Name{ExtraNames: []pkix.AttributeTypeAndValue{{Type: asn1.ObjectIdentifier{2, 5, 4, 13}, Value: id}}},
	}, r.ca, key.Public(), r.key)
	r.must(err)
	private, _ := x509.MarshalPKCS8PrivateKey(key)
	return &berthv1.SVID{Chain: pemOf("CERTIFICATE", der), Key: pemOf("PRIVATE KEY", private)}
}

func (r *region) peer(others ...*region) {
	for _, o := range others {
		r.Routes.Peers = append(r.Routes.Peers, &berthv1.GatewayPeer{Region: o.name, Info: o.info})
	}
}

// export starts a service "web" that answers with its namespace and region.
func (r *region) export(namespace string, peers ...string) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintf(w, "%s in %s", namespace, r.name) }))
	r.Cleanup(s.Close)
	r.Routes.Exports = append(r.Routes.Exports, &berthv1.GatewayExport{Namespace: namespace, Name: "web", Peers: peers})
	r.Instances[namespace+"/web"] = []*berthv1.ServiceInstance{{Address: "127.0.0.1", Port: uint32(s.Listener.Addr().(*net.TCPAddr).Port), Ready: true}}
}

func (r *region) start() (stop func()) {
	if Path() == "" {
		r.Skip("needs haproxy")
	}
	config, err := RenderGateway(r.GatewayInput)
	r.must(err)
	dir := r.TempDir()
	config.Files[ConfigFile], config.Files[GatewayStateFile] = []byte(config.Text), []byte("1\n")
	for name, content := range config.Files {
		r.must(os.WriteFile(filepath.Join(dir, name), content, 0o600))
	}
	r.must(Check(r.Context(), Path(), dir, ConfigFile))
	cmd := exec.Command(Path(), "-db", "-f", ConfigFile)
	cmd.Dir, cmd.Stderr = dir, r.Output()
	r.must(cmd.Start())
	stop = func() { cmd.Process.Kill(); cmd.Wait() }
	r.Cleanup(stop)
	r.await("unknown.default.eu.berth", "no peer exports")
	return stop
}

// await waits until a call of an imported service has an answer.
func (r *region) await(host, want string) {
	r.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	var got []byte
	for deadline := time.Now().Add(2 * time.Minute); !strings.Contains(string(got), want); time.Sleep(10 * time.Millisecond) {
		q, _ := http.NewRequest("GET", fmt.Sprint("http://", r.Addresses[0], ":", r.Routes.GetSpec().GetHttpPort()), nil)
		q.Host = host
		if resp, err := client.Do(q); err == nil {
			got, _ = io.ReadAll(resp.Body)
			resp.Body.Close()
		}
		if time.Now().After(deadline) {
			r.Fatalf("%s answers %q, want %q", host, got, want)
		}
	}
}

func TestGatewayAdmitsOnlyPeersGateways(t *testing.T) {
	eu, us, asia, stranger := newRegion(t, "eu"), newRegion(t, "us"), newRegion(t, "asia"), newRegion(t, "us")
	eu.peer(us, asia)
	eu.export("default", "us")
	eu.export("shop", "us", "asia")
	eu.start()
	const main, tenant = "spiffe://us/ns/default/peer_gateway/main", "spiffe://us/ns/shop/peer_gateway/back"
	for _, c := range []struct {
		name, as, namespace string
		svid                *berthv1.SVID
		allowed             bool
	}{
		{"a listed peer", "us", "default", us.issue(main), true},
		{"a peer with another export", "asia", "shop", asia.SVID, true},
		{"a peer that is not listed", "asia", "default", asia.SVID, false},
		{"a peer that issues another's identity", "us", "default", asia.issue(main), false},
		{"a former peer", "us", "default", stranger.issue(main), false},
		{"a workload in the peer", "us", "default", us.issue("spiffe://us/ns/default/job/j/group/g/task/t"), false},
		{"a tenant's gateway in its namespace", "us", "shop", us.issue(tenant), true},
		{"a tenant's gateway in another", "us", "default", us.issue(tenant), false},
		{"no certificate", "us", "default", nil, false},
	} {
		config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: digest(c.as) + "-" + digest(c.namespace, "web") + "." + GatewayDomain("default/main")}
		config.RootCAs.AddCert(eu.ca)
		if pair, err := tls.X509KeyPair([]byte(c.svid.GetChain()), []byte(c.svid.GetKey())); err == nil {
			config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
		}
		client := http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
		if _, err := client.Get("https://" + eu.info.GetGateways()[0].GetEndpoints()[0]); (err == nil) != c.allowed {
			t.Errorf("%s: allowed is %t, but the error is %v", c.name, c.allowed, err)
		}
	}
}

func TestGatewayFailsOver(t *testing.T) {
	suite.Full(t)
	eu, us, asia := newRegion(t, "eu"), newRegion(t, "us"), newRegion(t, "asia")
	us.peer(eu, asia)
	us.export("default")
	var stops []func()
	for _, r := range []*region{eu, asia} {
		r.peer(us)
		r.export("default", "us")
		stops = append(stops, r.start())
		us.Routes.Imports = append(us.Routes.Imports, &berthv1.ImportedService{Region: r.name, Service: &berthv1.PeerService{
			Namespace: "default", Name: "web", Protocol: "http", Gateway: "default/main", Available: true,
		}})
	}
	us.Routes.Imports[0].Service.Failover = []string{"mars", "eu", "asia", "us"}
	us.start()
	us.await("WEB.default.eu.berth.:7467", "default in eu")
	stops[0]()
	us.await("web.default.eu.berth", "default in asia")
	stops[1]()
	us.await("web.default.eu.berth", "default in us")
	us.await("web.default.asia.berth", "no region")
	eu.start()
	us.await("web.default.eu.berth", "default in eu")
}
