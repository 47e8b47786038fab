package balancer

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/agent/internal/core/discovery"
	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/core/resources"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// lab runs a replica's hook and a real HAProxy, on a loopback address of its own. It plays the servers
// and the runner.
type lab struct {
	t       testing.TB
	address string
	secrets string
	output  string // file with HAProxy's stdout
	status  *berthv1.LoadBalancerStatus
	cache   *resources.Cache
	process *os.Process
	client  *http.Client

	m              *Manager
	stopAgent      func()
	reportInterval time.Duration

	mu      sync.Mutex
	catalog *discovery.Catalog
	known   map[string]*berthv1.Known
	offline bool
	reports []submitted
	denied  []*berthv1.DeniedCalls
}

type submitted struct {
	*berthv1.ServiceTraffic
	urgent bool
}

type noStore struct{}

func (noStore) Resources() ([]*berthv1.Resource, bool, error)                   { return nil, true, nil }
func (noStore) SaveResources([]*berthv1.Resource, []*berthv1.ResourceRef) error { return nil }

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newLab(t testing.TB) *lab {
	if _, err := haproxy.Probe(t.Context(), haproxy.Path()); err != nil {
		t.Skip(err)
	}
	var random [3]byte
	rand.Read(random[:])
	l := &lab{
		t: t, address: fmt.Sprintf("127.%d.%d.%d", 1+random[0]%254, random[1], 1+random[2]%254), secrets: t.TempDir(), reportInterval: 200 * time.Millisecond,
		output: filepath.Join(t.TempDir(), "stdout"), known: map[string]*berthv1.Known{},
		client: &http.Client{
			Transport: &http.Transport{MaxIdleConnsPerHost: 64}, Timeout: time.Minute,
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
	}
	l.status = &berthv1.LoadBalancerStatus{Announced: &berthv1.AnnouncedAddress{Address: l.address}}
	l.cache, _ = resources.Load(noStore{})
	t.Cleanup(l.client.CloseIdleConnections)
	return l
}

func (l *lab) at(port int) string { return fmt.Sprintf("%s:%d", l.address, port) }

// declare stores a spec, which is JSON with single quotes.
func (l *lab) declare(text string, args ...any) {
	l.t.Helper()
	spec := &berthv1.LoadBalancer{}
	check(l.t, protojson.Unmarshal([]byte(strings.ReplaceAll(fmt.Sprintf(text, args...), "'", `"`)), spec))
	jobspec.ApplyDefaults(spec)
	check(l.t, traffickind.LoadBalancer.Validate(spec))
	for _, service := range traffickind.RoutedServices(spec) {
		if l.known[berthv1.ServiceTopic("default", service).Key()] == nil {
			l.serve(service)
		}
	}
	check(l.t, l.cache.Apply(&berthv1.ResourceUpdate{Resources: []*berthv1.Resource{{
		Kind: "load_balancer", Namespace: "default", Name: "www", Spec: resource.Encode(spec),
		Status: &berthv1.ResourceStatus{Details: resource.Encode(l.status)},
	}}}))
}

// routes declares one HTTP listener on port 8080.
func (l *lab) routes(text string, args ...any) {
	l.t.Helper()
	l.declare(`{'listeners': [{'name': 'http', 'port': 8080, 'routes': [`+text+`]}]}`, args...)
}

func (l *lab) know(k *berthv1.Known) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.known[k.Topic.Key()] = k; l.catalog != nil {
		l.catalog.Know(k)
	}
}

// serve sets a service's instances.
func (l *lab) serve(service string, instances ...*berthv1.ServiceInstance) {
	for _, i := range instances {
		if i.Service == "" {
			i.Service = service
		}
	}
	l.know(&berthv1.Known{Topic: berthv1.ServiceTopic("default", service), Instances: instances})
}

// certify installs a new self-signed certificate on a listener.
func (l *lab) certify(listener, host string) *x509.Certificate {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(l.t, err)
	template := &x509.Certificate{DNSNames: []string{host}, NotAfter: time.Now().Add(time.Hour)}
	template.Subject.CommonName = host
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	check(l.t, err)
	keyDER, _ := x509.MarshalPKCS8PrivateKey(key)
	l.setCertificate(listener, host, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})),
		string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})))
	cert, _ := x509.ParseCertificate(der)
	return cert
}

func (l *lab) setCertificate(listener, host, cert, key string) {
	variable := "@lb/www/" + listener + "/" + host
	topic := berthv1.VariableTopic("default", variable)
	if l.known[topic.Key()] == nil {
		l.status.Certificates = append(l.status.Certificates, &berthv1.CertificateStatus{Listener: listener, Variable: variable})
	}
	l.know(&berthv1.Known{Topic: topic, Variable: &berthv1.Variable{Items: map[string]string{"cert": cert, "key": key}}})
}

// startAgent starts a new manager, and returns the task to pass to it.
func (l *lab) startAgent() *hook.Task {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	l.stopAgent = func() { cancel(); wg.Wait() }
	l.t.Cleanup(l.stopAgent)
	catalog := discovery.New()
	l.mu.Lock()
	l.catalog = catalog
	l.mu.Unlock()
	wg.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-catalog.Changed():
			}
			l.mu.Lock()
			for _, k := range l.known {
				if !l.offline {
					catalog.Know(k)
				}
			}
			l.mu.Unlock()
		}
	})
	l.m = New(Config{
		Resources: l.cache, Catalog: catalog, Node: func() *berthv1.Node { return nil }, Log: slog.New(slog.NewTextHandler(l.t.Output(), nil)),
		Submit: func(r *berthv1.UsageReport, urgent bool) {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.denied = append(l.denied, r.GetDenied()...)
			for _, traffic := range r.GetTraffic() {
				l.reports = append(l.reports, submitted{traffic, urgent})
			}
		},
	})
	l.m.reportInterval, l.m.sidecarReportInterval = l.reportInterval, l.reportInterval
	return &hook.Task{
		Alloc: hook.Alloc{
			ID: "replica", Job: &berthv1.Job{Namespace: "default", Owner: "load_balancer/www"},
			Assigned: &berthv1.Alloc{Assignment: &berthv1.Assignment{Ports: []*berthv1.PortGrant{{Name: haproxy.HealthPort, Port: 7465, HostAddress: l.address}}}},
		},
		Spec: &berthv1.Task{Name: haproxy.TaskName}, Resolved: &drivers.Task{Dirs: drivers.Dirs{Secrets: l.secrets}},
		Go:   func(f func(context.Context)) { wg.Go(func() { f(ctx) }) },
		Wake: func() {}, Progress: func(_, message string) { l.t.Log(message) },
	}
}

// start starts the replica.
func (l *lab) start() {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(l.t.Context(), 30*time.Second)
	defer cancel()
	task := l.startAgent()
	_, err := l.m.Setup(ctx, task)
	check(l.t, err)
	l.process = runHAProxy(l.t, filepath.Join(l.secrets, haproxy.WorkDir), l.output, haproxy.Args()...)
	l.eventually("HAProxy has loaded its configuration", func() bool {
		_, err := l.runtime().Processes(ctx)
		return err == nil && l.outcome().configID != ""
	})
	if got := l.get("http://" + l.at(7465)); got.status != http.StatusOK {
		l.t.Fatalf("health: %+v", got)
	}
}

func runHAProxy(t testing.TB, dir, output string, args ...string) *os.Process {
	stdout, err := os.Create(output)
	check(t, err)
	defer stdout.Close()
	var stderr strings.Builder
	cmd := exec.Command(haproxy.Path(), args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = dir, stdout, &stderr, &syscall.SysProcAttr{Setpgid: true}
	check(t, cmd.Start())
	t.Cleanup(func() {
		syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		cmd.Wait()
		if t.Failed() {
			t.Logf("HAProxy's stderr:\n%s", stderr.String()[max(0, stderr.Len()-1500):])
		}
	})
	return cmd.Process
}

func (l *lab) restartAgent(offline bool) {
	l.stopAgent()
	l.offline = offline
	task := l.startAgent()
	check(l.t, l.m.Recover(l.t.Context(), task))
	l.eventually("the agent controls HAProxy again", func() bool { return l.outcome().configID != "" })
}

func (l *lab) outcome() outcome {
	if r := l.m.replica("replica"); r != nil && r.outcome.Load() != nil {
		return *r.outcome.Load()
	}
	return outcome{}
}

// applying waits until change has led to a new configuration.
func (l *lab) applying(change func()) {
	l.t.Helper()
	before := l.outcome().configID
	change()
	l.eventually("the new configuration is loaded", func() bool { o := l.outcome(); return o.configID != "" && o.configID != before })
}

func (l *lab) runtime() haproxy.Client {
	return haproxy.Client{Dir: filepath.Join(l.secrets, haproxy.WorkDir)}
}

func (l *lab) workers() []int {
	p, err := l.runtime().Processes(l.t.Context())
	check(l.t, err)
	return p.Workers
}

func (l *lab) eventually(what string, condition func() bool) {
	l.t.Helper()
	for deadline := time.Now().Add(20 * time.Second); !condition(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			l.t.Fatalf("timed out waiting until %s (%+v)", what, l.outcome())
		}
	}
}

// traffic returns the sum of a service's reports, with the gauges of the last one.
func (l *lab) traffic(service string) (sum struct {
	requests, finished, errors uint64
	held, reports, urgent      uint32
	latency                    time.Duration
}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.reports {
		if r.GetService() != service {
			continue
		}
		sum.requests, sum.held, sum.reports = sum.requests+r.GetRequests(), r.GetHeld(), sum.reports+1
		if r.urgent {
			sum.urgent++
		}
		for _, i := range r.GetInstances() {
			sum.finished, sum.errors, sum.latency = sum.finished+i.GetRequests(), sum.errors+i.GetErrors(), sum.latency+i.GetLatency().AsDuration()
		}
	}
	return sum
}

// seen is a request as an instance received it.
type seen struct {
	Instance, Host, URI, Proto string
	Header                     http.Header
}

type answer struct {
	seen
	status int
	header http.Header
	body   string
	err    error
}

// get requests a URL, or a path on port 8080, with pairs of header names and values.
func (l *lab) get(url string, headers ...string) answer {
	return l.do(l.client, "GET", url, headers...)
}

func (l *lab) do(client *http.Client, method, url string, headers ...string) (a answer) {
	if strings.HasPrefix(url, "/") {
		url = "http://" + l.at(8080) + url
	}
	req, _ := http.NewRequest(method, url, nil)
	for i := 0; i < len(headers); i += 2 {
		if req.Header.Add(headers[i], headers[i+1]); headers[i] == "Host" {
			req.Host = headers[i+1]
		}
	}
	resp, err := client.Do(req)
	if err != nil {
		return answer{err: err}
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	json.Unmarshal(body, &a.seen)
	a.status, a.header, a.body, a.err = resp.StatusCode, resp.Header, string(body), err
	return a
}

// later sends a request in the background.
func (l *lab) later(url string) <-chan answer {
	c := make(chan answer, 1)
	go func() { c <- l.get(url) }()
	return c
}

// spread counts the instances that answer n requests.
func (l *lab) spread(n int, url string, headers ...string) map[string]int {
	counts := map[string]int{}
	for range n {
		counts[l.get(url, headers...).Instance]++
	}
	return counts
}

// app is an instance that describes the requests that it gets. A request for /wait blocks until release
// is closed, and one for /fail gets status 500.
type app struct {
	*berthv1.ServiceInstance
	server           *http.Server
	waiting, release chan struct{}
}

func (l *lab) listen(name string) (net.Listener, *berthv1.ServiceInstance) {
	listener, err := net.Listen("tcp", l.address+":0")
	check(l.t, err)
	l.t.Cleanup(func() { listener.Close() })
	port := netip.MustParseAddrPort(listener.Addr().String()).Port()
	return listener, &berthv1.ServiceInstance{AllocId: name, Address: l.address, Port: uint32(port), Ready: true}
}

func (l *lab) app(name string) *app {
	listener, instance := l.listen(name)
	a := &app{ServiceInstance: instance, waiting: make(chan struct{}, 100), release: make(chan struct{})}
	a.server = &http.Server{Protocols: new(http.Protocols), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Server", "app")
		switch {
		case r.Header.Get("Upgrade") != "":
			echoWebSocket(w, r)
			return
		case strings.HasSuffix(r.URL.Path, "/fail"):
			w.WriteHeader(http.StatusInternalServerError)
		case strings.HasSuffix(r.URL.Path, "/wait"):
			a.waiting <- struct{}{}
			select {
			case <-a.release:
			case <-r.Context().Done():
			}
		}
		json.NewEncoder(w).Encode(seen{name, r.Host, r.RequestURI, r.Proto, r.Header})
	})}
	a.server.Protocols.SetHTTP1(true)
	a.server.Protocols.SetUnencryptedHTTP2(true)
	go a.server.Serve(listener)
	l.t.Cleanup(func() { a.server.Close() })
	return a
}

// instance returns a ready instance of a new app.
func (l *lab) instance(name string) *berthv1.ServiceInstance { return l.app(name).ServiceInstance }
