package certificates

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/pki/certs"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/keyring"
)

// fixture is a secured cluster's state with a load balancer controller that only calls the Manager.
type fixture struct {
	*Manager
	t      *testing.T
	store  *state.Store
	fsm    *fsm.FSM
	resign func()

	mu    sync.Mutex
	index uint64
	log   []byte
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, store: state.New(), resign: func() {}}
	f.fsm = fsm.New(f.store, func(err error) { t.Error(err) })
	f.must(f.commit(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ClusterCreated{ClusterCreated: &berthv1.ClusterCreated{ClusterId: "c"}}}))
	f.must(f.commit(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: 4}}}))
	f.elect()
	t.Cleanup(func() { f.resign() })
	return f
}

// elect replaces the leader with one that has only the replicated state.
func (f *fixture) elect() {
	f.resign()
	leader := controllers.Leader{Store: f.store, Propose: f.propose, Log: slog.New(slog.DiscardHandler)}
	m := New(leader, keyring.New(keyring.Config{
		Store: f.store, Propose: f.propose, Log: leader.Log, CheckServers: func(context.Context, string) error { return nil },
		WrappingKeys: func() ([][]byte, int) { return [][]byte{make([]byte, 32)}, 0 },
	}))
	c := controllers.ForKind[*berthv1.LoadBalancer]{
		Kind: traffickind.LoadBalancer, Name: "load_balancer",
		Apply: func(ctx context.Context, r *berthv1.Resource, spec *berthv1.LoadBalancer, status *berthv1.ResourceStatus) (again time.Duration, err error) {
			details := &berthv1.LoadBalancerStatus{Addresses: []string{"127.0.0.1"}, ReadyReplicas: 1}
			again, status.Reason, err = m.Sync(ctx, r, spec, details)
			status.Details = resource.Encode(details)
			return again, err
		},
		Cleanup: func(ctx context.Context, r *berthv1.Resource, _ *berthv1.LoadBalancer) error {
			return m.Cleanup(ctx, r)
		},
	}.Controller(leader)
	c.Sources, c.Resync = append(c.Sources, m.Source()), 0
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { c.Run(ctx) })
	wg.Go(func() { m.RunACME(ctx) })
	f.Manager, f.resign = m, func() { cancel(); wg.Wait() }
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) propose(_ context.Context, e *berthv1.LogEntry) (fsm.Result, error) {
	data, err := fsm.Encode(e)
	if err != nil {
		return fsm.Result{}, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.index, f.log = f.index+1, append(f.log, data...)
	return f.fsm.Apply(&raft.Log{Index: f.index, Data: data}).(fsm.Result), nil
}

func (f *fixture) commit(e *berthv1.LogEntry) error {
	r, err := f.propose(f.t.Context(), fsm.NewEntry(time.Now(), func(n *berthv1.LogEntry) { n.Fact = e.GetFact() }))
	f.must(err)
	return r.Err
}

func (f *fixture) change(c *berthv1.ResourceChanged) error {
	return f.commit(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ResourceChanged{ResourceChanged: c}})
}

func (f *fixture) set(kind resource.Definition, name string, spec proto.Message) error {
	refs, err := kind.Check(spec)
	if err != nil {
		return err
	}
	set := &berthv1.ResourceSpecSet{Spec: resource.Encode(spec), Finalizers: kind.About().Controllers}
	for _, r := range refs {
		set.References = append(set.References, resource.Lookup(r.Kind).About().Ref("default", r.Name))
	}
	return f.change(&berthv1.ResourceChanged{Ref: kind.About().Ref("default", name), Change: &berthv1.ResourceChanged_Set{Set: set}})
}

// balance sets the load balancer "www".
func (f *fixture) balance(config *berthv1.ListenerTLS, hosts ...string) error {
	l := &berthv1.Listener{Name: "https", Port: 443, Tls: config}
	for _, host := range hosts {
		l.Routes = append(l.Routes, &berthv1.Route{Host: host, Service: "web"})
	}
	return f.set(traffickind.LoadBalancer, "www", &berthv1.LoadBalancer{Listeners: []*berthv1.Listener{l}})
}

func (f *fixture) resource() *berthv1.Resource {
	return f.store.View().Resource(traffickind.LoadBalancer.Ref("default", "www"))
}

func (f *fixture) status() *berthv1.LoadBalancerStatus {
	return traffickind.LoadBalancerStatus(f.resource())
}

func (f *fixture) reason() string { return f.resource().GetStatus().GetReason() }

// sources summarizes the certificates that replicas load.
func (f *fixture) sources() string {
	var all []string
	for _, c := range f.status().GetCertificates() {
		if served(c) {
			all = append(all, fmt.Sprint(c.GetSource(), c.GetHosts()))
		}
	}
	return fmt.Sprint(all)
}

// serving returns the chain that a replica would serve for a host, or nil.
func (f *fixture) serving(host string) []*x509.Certificate {
	f.t.Helper()
	for _, c := range f.status().GetCertificates() {
		if served(c) && covers(c.GetHosts(), host) {
			v, err := f.read("default", c.GetVariable())
			f.must(err)
			loaded, err := tls.X509KeyPair([]byte(v.GetItems()[itemCert]), []byte(v.GetItems()[itemKey]))
			f.must(err)
			var chain []*x509.Certificate
			for _, der := range loaded.Certificate {
				c, err := x509.ParseCertificate(der)
				f.must(err)
				chain = append(chain, c)
			}
			return chain
		}
	}
	return nil
}

func (f *fixture) putSecret(name, cert, key string) {
	f.t.Helper()
	_, err := f.write(f.t.Context(), "default", name, map[string]string{itemCert: cert, itemKey: key}, f.store.View().Variable("default", name).GetModifyRevision())
	f.must(err)
}

// await polls in real time.
func (f *fixture) await(what string, done func() bool) {
	f.t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); !done(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			f.t.Fatalf("timed out waiting for %s; status: %v", what, f.resource().GetStatus())
		}
	}
}

// testCert is a certificate of a CA other than the cluster's.
type testCert struct {
	*x509.Certificate
	key crypto.Signer
}

// newCert creates a certificate for a host that is valid for 30 days. It is self-signed without a parent.
func newCert(t testing.TB, host string, key crypto.Signer, parent *testCert, edits ...func(*x509.Certificate)) *testCert {
	if key == nil {
		key, _ = certs.NewKey()
	}
	template := &x509.Certificate{Subject: pkix.Name{CommonName: host}, DNSNames: []string{host}, NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(30 * 24 * time.Hour)}
	for _, edit := range edits {
		edit(template)
	}
	if parent == nil {
		parent = &testCert{template, key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent.Certificate, key.Public(), parent.key)
	if err != nil {
		t.Fatal(err)
	}
	c, _ := x509.ParseCertificate(der)
	return &testCert{c, key}
}

func encode(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

func (c *testCert) certPEM() string { return encode("CERTIFICATE", c.Raw) }

func (c *testCert) keyPEM() string {
	der, _ := x509.MarshalPKCS8PrivateKey(c.key)
	return encode("PRIVATE KEY", der)
}
