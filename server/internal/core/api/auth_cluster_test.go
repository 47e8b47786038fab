package api

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/audit"
)

// securedCluster is a leader and a follower with mTLS and a shared audit log.
type securedCluster struct {
	*cluster
	follower                 *member
	asUser, asNode, asServer *tls.Config

	auditMu sync.Mutex
	records []audit.Record
}

func noError(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newSecuredCluster(t testing.TB, change ...func(*Config)) *securedCluster {
	roots := x509.NewCertPool()
	certify := func(kind identity.Kind) *tls.Config {
		public, private, err := ed25519.GenerateKey(nil)
		noError(t, err)
		template := &x509.Certificate{DNSNames: []string{"s0", "s1"}, URIs: []*url.URL{identity.URI("test", kind, "other")}, NotAfter: time.Now().AddDate(1, 0, 0)}
		der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
		noError(t, err)
		cert, err := x509.ParseCertificate(der)
		noError(t, err)
		roots.AddCert(cert)
		return &tls.Config{
			RootCAs: roots, ClientCAs: roots, ClientAuth: tls.VerifyClientCertIfGiven,
			Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}},
		}
	}
	c := &securedCluster{asUser: &tls.Config{RootCAs: roots}, asNode: certify(identity.Node), asServer: certify(identity.Server)}
	options := []grpc.ServerOption{
		grpc.Creds(credentials.NewTLS(c.asServer)),
		// This stands in for the services of other packages.
		grpc.UnknownServiceHandler(func(any, grpc.ServerStream) error { return nil }),
	}
	c.cluster = newClusterOf(t, 2, options, append([]func(*Config){func(cfg *Config) {
		cfg.ServerTLS, cfg.ClientTLS, cfg.Auth = c.asServer, c.asServer, AuthConfig{Mode: AuthEnforce, Audit: c}
	}}, change...)...)
	c.follower = c.members[1]
	return c
}

func (c *securedCluster) Write(line []byte) (int, error) {
	c.auditMu.Lock()
	defer c.auditMu.Unlock()
	c.records = append(c.records, audit.Record{})
	return len(line), json.Unmarshal(line, &c.records[len(c.records)-1])
}

// audited returns the records since the previous call.
func (c *securedCluster) audited() (records []audit.Record) {
	c.auditMu.Lock()
	defer c.auditMu.Unlock()
	records, c.records = c.records, nil
	return records
}

func (c *securedCluster) update(write func(*state.Tx)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.index++
	for _, m := range c.members {
		m.store.Update(c.index, time.Now(), write)
	}
}

// token returns the secret of a one-hour token that is named after its policy.
func (c *securedCluster) token(policy string) string {
	token, secret, err := identity.NewToken(policy, []string{policy}, time.Hour)
	noError(c.t, err)
	c.update(func(tx *state.Tx) { tx.PutToken(token) })
	return secret
}

func (c *securedCluster) connect(m *member, as *tls.Config) *grpc.ClientConn {
	conn, err := grpc.NewClient("passthrough:///"+m.id, grpc.WithTransportCredentials(credentials.NewTLS(as)), grpc.WithContextDialer(c.dial))
	noError(c.t, err)
	c.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func withToken(ctx context.Context, secret string) context.Context {
	if secret == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+secret)
}

// rest sends a request to the follower.
func (c *securedCluster) rest(secret, verb, path, body string) response {
	r, w := httptest.NewRequestWithContext(c.t.Context(), verb, path, strings.NewReader(body)), httptest.NewRecorder()
	if secret != "" {
		r.Header.Set("Authorization", "Bearer "+secret)
	}
	c.follower.api.Handler().ServeHTTP(w, r)
	return response{w.Code, w.Header(), w.Body.String()}
}

func (a response) contains(t testing.TB, status int, text string) {
	t.Helper()
	if a.status != status || !strings.Contains(strings.ReplaceAll(a.body, `\"`, `"`), text) {
		t.Errorf("got %d %s, want %d with %q", a.status, a.body, status, text)
	}
}

func wantRefusal(t testing.TB, err error, kind problem.Kind, text string) {
	t.Helper()
	if !problem.Is(err, kind) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want %s with %q", err, kind, text)
	}
}

var shopID, rivalID = fullID("aaaa0001"), fullID("aaaa0002")

// addTenants fills the namespaces shop and rival. Objects are named after their namespace and refer
// to the other one wherever the schema allows it.
func (c *securedCluster) addTenants() {
	node := &berthv1.Node{Id: "node-1", Name: "n1"}
	ids := map[string]string{"shop": shopID, "rival": rivalID}
	for ns, id := range ids {
		node.RetainedDisks = append(node.RetainedDisks, &berthv1.RetainedDisk{Id: id, Namespace: ns, Job: ns})
		node.Volumes = append(node.Volumes, &berthv1.Volume{Namespace: ns, Name: ns, NodeId: "node-1", Type: "named"})
	}
	c.update(func(tx *state.Tx) {
		tx.PutNode(node)
		tx.PutPolicy(&berthv1.Policy{Name: "backups", Cluster: []string{"backup"}})
		tx.PutReservation(&berthv1.Reservation{Name: "shop", Namespaces: []string{"shop", "rival"}, Jobs: []string{"rival/rival"}})
		for _, v := range node.GetVolumes() {
			tx.PutVolume(v)
		}
		for ns, other := range map[string]string{"shop": "rival", "rival": "shop"} {
			id, by := ids[ns], other+"/"+other+"/web"
			tx.PutNamespace(&berthv1.Namespace{Name: ns})
			tx.PutJob(&berthv1.Job{Namespace: ns, Name: ns, Version: 1, Groups: []*berthv1.Group{{Name: "web", Tasks: []*berthv1.Task{{Name: "t", Driver: "mock"}}}}})
			tx.PutAlloc(&berthv1.Alloc{Id: id, Namespace: ns, Job: ns, JobVersion: 1, Group: "web", NodeId: "node-1",
				Assignment: &berthv1.Assignment{}, PreemptedBy: by, DesiredReason: "preempted by " + by})
			tx.PutDeployment(&berthv1.Deployment{Id: id, Namespace: ns, Job: ns})
			tx.PutResource(&berthv1.Resource{Kind: "limits", Namespace: ns, Name: ns})
			tx.PutVariable(&berthv1.Variable{Namespace: ns, Name: ns})
			tx.SetServices(id, []*berthv1.ServiceInstance{{Namespace: ns, Service: ns, Job: ns, AllocId: id}})
			mention := func(namespace string) *berthv1.Mention {
				return &berthv1.Mention{Namespaces: []string{namespace}, Anonymous: "(hidden)"}
			}
			tx.PutEvaluation(&berthv1.Evaluation{Id: id, Namespace: ns, Job: ns, Groups: []*berthv1.GroupOutcome{{
				Preemptions: []*berthv1.Preemption{{AllocId: ids[other], Namespace: other, Job: other}},
				Explanation: &berthv1.Explanation{
					Failed:   []*berthv1.FailedCheck{{Check: "held", Detail: "capacity is held for " + other + "/" + other + ", which is ahead in the queue", DetailMention: mention(other)}},
					Remedies: []string{"priority 51 or more would move " + other + ".web[0] and place 1"}, RemedyMention: mention(other),
					Nearest: []*berthv1.NearMiss{{NodeId: "node-1", Shortfalls: []*berthv1.Shortfall{{
						HeldBy:         []string{"shop.web[0] holds 1 core (priority 50)", "rival.web[0] holds 1 core (priority 50)"},
						HeldByMentions: []*berthv1.Mention{mention("shop"), mention("rival")},
					}}}},
				},
			}}})
		}
	})
}
