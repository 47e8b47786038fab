package balancer

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/testkit/netnstest"
	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// tableCallers have names that are prefixes of each other. The last has no TLS.
var tableCallers = []*berthv1.ServiceCaller{
	{Namespace: "default", Job: "web", Group: "g"}, {Namespace: "default", Job: "web", Group: "g2"}, {Namespace: "default", Job: "web2", Group: "g"},
	{Namespace: "default2", Job: "web", Group: "g"}, {Namespace: "default", LoadBalancer: "web"}, {Namespace: "default", LoadBalancer: "web2"},
	{Peer: "eu"}, {Peer: "eu2"}, {},
}

// tablePaths maps the requested paths to the prefixes that cover them.
var tablePaths = map[string][]string{
	"/v1": {"/", "/v1"}, "/v1/a?q=/../": {"/", "/v1", "/v1/a/"}, "/v10": {"/"}, "/admin": {"/"}, "/v1/..a": {"/", "/v1"},
	"/v1/../admin": nil, "/v1/%2E%2e/admin": nil, "/v1/..;/admin": nil, "/v1/a%2Fb": nil, `/v1/..\admin`: nil,
}

func randomPolicy(r *rand.Rand) *berthv1.ServicePolicy {
	callers := []*berthv1.ServiceRule{
		{Job: "web"}, {Job: "web", Group: "g"}, {Namespace: "default2", Job: "web"}, {Namespace: "default"}, {Namespace: "*"}, {LoadBalancer: "web"}, {Peer: "eu"},
	}
	p := &berthv1.ServicePolicy{Mode: []string{"strict", "strict", "permissive"}[r.IntN(3)]}
	for range r.IntN(5) {
		rule := proto.CloneOf(callers[r.IntN(len(callers))])
		rule.Methods = [][]string{nil, nil, {"GET"}, {"PUT", "POST"}}[r.IntN(4)]
		rule.Paths = [][]string{nil, nil, {"/v1"}, {"/v1/a/", "/other"}, {"/"}}[r.IntN(5)]
		p.Rules = append(p.Rules, rule)
	}
	return p
}

// allows is the specification. A TCP connection has no method and no path.
func allows(p *berthv1.ServicePolicy, c *berthv1.ServiceCaller, method, path string) bool {
	return slices.ContainsFunc(p.GetRules(), func(r *berthv1.ServiceRule) bool {
		namespace := r.GetNamespace()
		if namespace == "" && r.GetPeer() == "" {
			namespace = "default"
		}
		is := func(want, have string) bool { return want == "" || want == have }
		return (is(namespace, c.GetNamespace()) || namespace == "*" && c.GetNamespace() != "") &&
			is(r.GetPeer(), c.GetPeer()) && is(r.GetJob(), c.GetJob()) && is(r.GetGroup(), c.GetGroup()) && is(r.GetLoadBalancer(), c.GetLoadBalancer()) &&
			(len(r.GetMethods()) == 0 || slices.Contains(r.GetMethods(), method)) &&
			(len(r.GetPaths()) == 0 || slices.ContainsFunc(r.GetPaths(), func(prefix string) bool { return slices.Contains(tablePaths[path], prefix) }))
	})
}

// rawCaller keeps its connection across changes of the policy, and sends paths as they are.
type rawCaller struct {
	tls  *tls.Config // nil for plain text
	conn net.Conn
	in   *bufio.Reader
}

func (c *rawCaller) connect(address string) (err error) {
	if c.conn, err = net.Dial("tcp", address); err != nil {
		return err
	}
	if c.tls != nil {
		c.conn = tls.Client(c.conn, c.tls)
	}
	c.in = bufio.NewReader(c.conn)
	return nil
}

// request returns the status and the body, or 0 if the connection is refused.
func (c *rawCaller) request(address, method, path string) (int, string) {
	if c.conn == nil && c.connect(address) != nil {
		return 0, ""
	}
	c.conn.SetDeadline(time.Now().Add(time.Minute))
	fmt.Fprintf(c.conn, "%s %s HTTP/1.1\r\nHost: api\r\nContent-Length: 0\r\nSpiffe-Id: spiffe://c1/ns/default/job/web/group/g/task/forged\r\nSpiffe_Id: forged\r\n\r\n", method, path)
	resp, err := http.ReadResponse(c.in, nil)
	var body []byte
	if err == nil {
		body, _ = io.ReadAll(resp.Body)
	}
	if err != nil || resp.Close {
		c.conn.Close()
		c.conn = nil
	}
	if err != nil {
		return 0, ""
	}
	return resp.StatusCode, string(body)
}

func (c rawCaller) echoes(address string) bool {
	if c.connect(address) != nil {
		return false
	}
	defer c.conn.Close()
	return c.ping()
}

func (c rawCaller) ping() bool {
	c.conn.SetDeadline(time.Now().Add(time.Minute))
	io.WriteString(c.conn, "hello, service\n")
	line, _ := c.in.ReadString('\n')
	return strings.Contains(line, "hello, service")
}

// TestPolicyTable checks generated policies against real connections of every caller.
func TestPolicyTable(t *testing.T) {
	if !netnstest.Enter(t) {
		return
	}
	l := newMeshLab(t)
	policy := &berthv1.ServicePolicy{Mode: "strict"}
	l.policy("api", nil)
	l.policy("db", nil)
	api, db := addressOf(l.callee("api", "http", l.instance("api"))), addressOf(l.callee("db", "tcp", l.echo("db")))
	web, raw := map[string]*rawCaller{}, map[string]rawCaller{}
	for _, c := range tableCallers {
		if web[c.Path()] = (&rawCaller{}); c.Path() != "" {
			svid := l.ca.issue(c.Path()+map[bool]string{true: "/task/t"}[c.GetJob() != ""], time.Hour)
			web[c.Path()].tls, raw[c.Path()] = l.ca.clientTLS(svid, "api"), rawCaller{tls: l.ca.clientTLS(svid, "db")}
		}
	}
	random, wantDenied, calls := rand.New(rand.NewPCG(1, 2)), map[string]uint64{}, 0
	for round := range suite.Size(6, 100) {
		if round > 0 {
			policy = randomPolicy(random)
			policy.Rules = append(policy.Rules, &berthv1.ServiceRule{Job: fmt.Sprint("round", round)}) // always a new configuration
			l.changing("api", func() { l.policy("api", policy) })
			l.changing("db", func() { l.policy("db", policy) })
		}
		permissive := policy.GetMode() == "permissive"
		for _, c := range tableCallers {
			if got, want := raw[c.Path()].echoes(db), permissive || allows(policy, c, "", ""); got != want {
				t.Fatalf("TCP from %v: connected = %t under %v", c, got, policy)
			}
			for path := range tablePaths {
				for _, method := range []string{"GET", "POST"} {
					status, body := web[c.Path()].request(api, method, path)
					allowed, want := allows(policy, c, method, path), http.StatusOK
					if !allowed && !permissive {
						want = http.StatusForbidden
					}
					if calls++; status != want && (status != 0 || c.Path() != "" || permissive) {
						t.Fatalf("%s %s from %v: status %d, want %d under %v", method, path, c, status, want, policy)
					}
					if status == http.StatusOK && (strings.Contains(body, "forged") || !strings.Contains(body, c.Path())) {
						t.Fatalf("the service saw %s from %v", body, c)
					}
					if !allowed && status != 0 {
						wantDenied[c.Path()]++
					}
				}
			}
		}
	}
	t.Logf("checked %d requests", calls)
	l.eventually("every denied request is reported", func() bool {
		return !slices.ContainsFunc(tableCallers, func(c *berthv1.ServiceCaller) bool { return l.deniedFor("api", c) != wantDenied[c.Path()] })
	})

	everyone := &berthv1.ServicePolicy{Rules: []*berthv1.ServiceRule{{Namespace: "*"}}}
	l.changing("api", func() { l.policy("api", everyone) })
	const path = "/ns/default/job/web/group/g/task/t"
	for name, svid := range map[string]*berthv1.SVID{"no": nil, "an expired": l.ca.issue(path, -time.Minute), "another CA's": newTestCA(t).issue(path, time.Hour)} {
		if status, _ := (&rawCaller{tls: l.ca.clientTLS(svid, "api")}).request(api, "GET", "/"); status != 0 {
			t.Errorf("with %s certificate: status %d", name, status)
		}
	}
}

func (l *lab) deniedFor(service string, caller *berthv1.ServiceCaller) (n uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, d := range l.denied {
		if d.GetService() == service && proto.Equal(berthv1.ParseCaller(d.GetCaller()), caller) {
			n += d.GetCount()
		}
	}
	return n
}
