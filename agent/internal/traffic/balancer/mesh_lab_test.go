package balancer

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
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// testCA issues identities in the form that servers do.
type testCA struct {
	t    testing.TB
	key  *ecdsa.PrivateKey
	cert *x509.Certificate
}

func encodePEM(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

func newTestCA(t testing.TB) *testCA {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "CA"}, NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	check(t, err)
	cert, _ := x509.ParseCertificate(der)
	return &testCA{t, key, cert}
}

func (ca *testCA) issue(path string, ttl time.Duration, services ...string) *berthv1.SVID {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(ca.t, err)
	id := "spiffe://c1" + path
	template := &x509.Certificate{
		Subject: pkix.Name{ExtraNames: []pkix.AttributeTypeAndValue{{Type: asn1.ObjectIdentifier{2, 5, 4, 13}, Value: id}}}, NotAfter: time.Now().Add(ttl),
	}
	for _, s := range services {
		template.DNSNames = append(template.DNSNames, s+".default.berth")
	}
	der, err := x509.CreateCertificate(rand.Reader, template, ca.cert, key.Public(), ca.key)
	check(ca.t, err)
	keyDER, _ := x509.MarshalPKCS8PrivateKey(key)
	return &berthv1.SVID{Id: id, Chain: encodePEM("CERTIFICATE", der), Key: encodePEM("PRIVATE KEY", keyDER), Bundle: encodePEM("CERTIFICATE", ca.cert.Raw)}
}

// clientTLS returns the settings of a caller of a service. svid may be nil.
func (ca *testCA) clientTLS(svid *berthv1.SVID, service string) *tls.Config {
	c := trusting(service+".default.berth", ca.cert)
	if c.NextProtos = []string{"berth-mesh"}; svid != nil {
		cert, err := tls.X509KeyPair([]byte(svid.GetChain()), []byte(svid.GetKey()))
		check(ca.t, err)
		c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil }
	}
	return c
}

// meshLab runs several sidecars. They use fixed ports, so it needs a network namespace of its own.
type meshLab struct {
	*lab
	ca *testCA
	// base is the task of the lab's load balancer.
	base *hook.Task
	// ports counts the inbound ports that sidecars have taken.
	ports int
}

func newMeshLab(t testing.TB) *meshLab {
	l := &meshLab{lab: newLab(t), ca: newTestCA(t)}
	l.base = l.startAgent()
	return l
}

func parseJSON[M proto.Message](t testing.TB, m M, text string) M {
	t.Helper()
	check(t, protojson.Unmarshal([]byte(strings.ReplaceAll(text, "'", `"`)), m))
	jobspec.ApplyDefaults(m)
	return m
}

func (l *meshLab) policy(service string, policy *berthv1.ServicePolicy) {
	l.t.Helper()
	check(l.t, traffickind.ServicePolicy.Validate(policy))
	l.know(&berthv1.Known{Topic: berthv1.PolicyTopic("default", service), Policy: policy})
}

// route sets a service's instances, and its routes as JSON with single quotes.
func (l *meshLab) route(service, routes string, instances ...*berthv1.ServiceInstance) {
	l.t.Helper()
	route := parseJSON(l.t, &berthv1.ServiceRoute{}, `{'routes': [`+routes+`]}`)
	check(l.t, traffickind.ServiceRoute.Validate(route))
	l.know(&berthv1.Known{Topic: berthv1.ServiceTopic("default", service), Instances: instances, Route: route})
}

// identify issues a new identity to an allocation, as the job of the same name.
func (l *meshLab) identify(alloc, task string, services ...string) *berthv1.SVID {
	svid := l.ca.issue("/ns/default/job/"+alloc+"/group/g/task/"+task, time.Hour, services...)
	l.know(&berthv1.Known{Topic: berthv1.SVIDTopic(alloc, task, ""), Svid: svid})
	return svid
}

// run starts a task's HAProxy.
func (l *meshLab) run(task *hook.Task) {
	l.t.Helper()
	_, err := l.m.Setup(l.t.Context(), task)
	check(l.t, err)
	runHAProxy(l.t, filepath.Join(task.Resolved.Dirs.Secrets, haproxy.WorkDir), filepath.Join(l.t.TempDir(), "stdout"), haproxy.Args()...)
	l.eventually("HAProxy has loaded its configuration", func() bool { return l.configOf(task.ID) != "" })
}

func (l *meshLab) configOf(alloc string) string {
	if r := l.m.replica(alloc); r != nil && r.outcome.Load() != nil {
		return r.outcome.Load().configID
	}
	return ""
}

func (l *meshLab) sidecar(alloc string, g *berthv1.Group, ports ...*berthv1.PortGrant) {
	l.t.Helper()
	task := *l.base
	task.Alloc = hook.Alloc{ID: alloc, Job: &berthv1.Job{Namespace: "default", Name: alloc}, Group: g}
	task.Spec = &berthv1.Task{Name: berthv1.MeshTask, Injected: &berthv1.Injection{Source: berthv1.MeshSource}}
	task.Resolved = &drivers.Task{Dirs: drivers.Dirs{Secrets: l.t.TempDir()}, Ports: ports}
	task.Resolved.Network.Addresses = []netip.Prefix{netip.MustParsePrefix(l.address + "/8")}
	l.run(&task)
}

// callee puts a sidecar in front of an instance, and returns the instance as callers see it.
func (l *meshLab) callee(service, protocol string, app *berthv1.ServiceInstance, tags ...string) *berthv1.ServiceInstance {
	l.t.Helper()
	ports := append(make([]*berthv1.Port, l.ports), &berthv1.Port{Name: "p"})
	l.ports++
	l.identify(app.GetAllocId(), berthv1.MeshTask, service)
	l.sidecar(app.GetAllocId(), &berthv1.Group{
		Mesh: &berthv1.Mesh{}, Network: &berthv1.Network{Mode: "cni/lab", Ports: ports}, Services: []*berthv1.Service{{Name: service, Port: "p", Protocol: protocol}},
	}, &berthv1.PortGrant{Name: "p", Port: app.GetPort()})
	return &berthv1.ServiceInstance{
		Namespace: "default", Service: service, AllocId: app.GetAllocId(), Address: l.address, Port: uint32(berthv1.MeshInboundPort + len(ports) - 1), Ready: true, Mesh: true, Tags: tags,
	}
}

// caller starts the sidecar of the job "web". Its upstreams are "SERVICE:PROTOCOL".
func (l *meshLab) caller(upstreams ...string) {
	l.t.Helper()
	mesh := &berthv1.Mesh{}
	for _, text := range upstreams {
		service, protocol, _ := strings.Cut(text, ":")
		mesh.Upstreams = append(mesh.Upstreams, &berthv1.MeshUpstream{Service: service, Protocol: protocol})
	}
	l.identify("web", berthv1.MeshTask)
	l.sidecar("web", &berthv1.Group{Mesh: mesh, Network: &berthv1.Network{Mode: "cni/lab"}})
}

// echo returns an instance that sends back what it receives.
func (l *lab) echo(name string) *berthv1.ServiceInstance {
	listener, instance := l.listen(name)
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go func() { io.Copy(conn, conn); conn.Close() }()
		}
	}()
	return instance
}

func upstreamAt(i int) string { return fmt.Sprint("127.0.0.1:", berthv1.MeshOutboundPort+i) }

func addressOf(i *berthv1.ServiceInstance) string {
	return fmt.Sprint(i.GetAddress(), ":", i.GetPort())
}

var allowWeb = &berthv1.ServicePolicy{Rules: []*berthv1.ServiceRule{{Job: "web"}}}

// changing waits until change has led to a new configuration of an allocation's HAProxy.
func (l *meshLab) changing(alloc string, change func()) {
	l.t.Helper()
	before := l.configOf(alloc)
	change()
	l.eventually("the new configuration is loaded", func() bool { id := l.configOf(alloc); return id != "" && id != before })
}
