package api

import (
	"cmp"
	"context"
	"crypto/tls"
	"flag"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"
	gocmp "github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/berthd/berth/internal/security/tenancy"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/api/internal/gateway"
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/audit"
)

var updateMatrix = flag.Bool("update-permissions", false, "rewrite testdata/permissions.txt")

// serverMethods returns every RPC of the schema, except those that driver plugins serve.
func serverMethods() map[string]*method {
	all := map[string]*method{}
	protoregistry.GlobalFiles.RangeFilesByPackage("berth.v1", func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				if m := newMethod(service, service.Methods().Get(j)); service.Name() != "DriverService" {
					all[m.short] = m
				}
			}
		}
		return true
	})
	return all
}

func TestEveryMethodHasARule(t *testing.T) {
	c := newSecuredCluster(t)
	names := slices.Collect(maps.Keys(serverMethods()))
	for _, h := range c.follower.api.gateway.Handwritten {
		names = append(names, h.Verb+" "+h.Path)
	}
	slices.Sort(names)
	if diff := gocmp.Diff(names, slices.Sorted(maps.Keys(c.leader.api.permissions))); diff != "" {
		t.Errorf("rules (-missing +obsolete):\n%s", diff)
	}
	unknown := *serverMethods()["JobService/ListJobs"]
	unknown.name = "/berth.v1.JobService/New"
	_, err := invokeMethod(withToken(t.Context(), c.token("admin")), c.connect(c.leader, c.asUser), &unknown, sampleRequest(&unknown))
	wantRefusal(t, err, problem.Denied, "no access rule")
}

// The interceptors run a rule's check, and forward a call, only for the services of berthv1.PublicFiles.
func TestRequestChecksBelongToPublicMethods(t *testing.T) {
	permissions := newSecuredCluster(t).leader.api.permissions
	for short, m := range serverMethods() {
		if methods()[m.name] == nil && (permissions[short].Check != nil || m.route.Verb != "") {
			t.Errorf("%s has a request check or a route, but berthv1.PublicFiles lacks %s", short, m.desc.ParentFile().Path())
		}
	}
}

// sampleValues direct a request at the objects of namespace shop.
var sampleValues = map[string]string{
	"namespace": "shop", "name": "shop", "job": "shop", "service": "shop", "node_id": "node-1", "kind": "limits",
	"alloc_id": shopID, "evaluation_id": shopID, "deployment_id": shopID, "disk_id": shopID,
}

func sampleRequest(m *method) proto.Message {
	req := m.in.New()
	fillSample(req)
	return req.Interface()
}

func fillSample(m protoreflect.Message) {
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		switch name := string(f.Name()); {
		case f.IsList():
		case f.Kind() == protoreflect.StringKind && sampleValues[name] != "":
			m.Set(f, protoreflect.ValueOfString(sampleValues[name]))
		case f.Message() != nil && slices.Contains([]string{"job", "variable", "start", "alloc", "backup"}, name):
			fillSample(m.Mutable(f).Message())
		}
	}
}

// invokeMethod sends one request and returns the first response.
func invokeMethod(ctx context.Context, conn *grpc.ClientConn, m *method, req proto.Message) (proto.Message, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, m.name)
	if err != nil {
		return nil, err
	}
	_, _ = stream.SendMsg(req), stream.CloseSend() // RecvMsg returns their errors
	resp := m.out.New().Interface()
	return resp, stream.RecvMsg(resp)
}

var pathParameter = regexp.MustCompile(`\{[^}]*\}`)

// httpForm returns the sample request as HTTP. m.in is nil for a hand-written route.
func httpForm(m *method) (path, body string) {
	path = pathParameter.ReplaceAllStringFunc(m.route.Path, func(p string) string {
		if strings.HasPrefix(m.route.Path, "/v1/incidents/") || strings.HasPrefix(m.route.Path, "/v1/slurm/") { // their IDs are numbers
			return "1"
		}
		return cmp.Or(sampleValues[strings.Trim(p, "{=*}")], "shop")
	})
	switch {
	case m.in == nil:
		return path, ""
	case m.route.Body == "*":
		return path, protojson.MarshalOptions{EmitDefaultValues: true}.Format(sampleRequest(m))
	case m.route.Body != "":
		return path, "{}"
	}
	query := url.Values{}
	for f, v := range sampleRequest(m).ProtoReflect().Range {
		if !strings.Contains(m.route.Path, "{"+string(f.Name())) {
			query.Set(string(f.Name()), v.String())
		}
	}
	return path + "?" + query.Encode(), ""
}

func httpStatus(t *testing.T, server *httptest.Server, secret string, m *method) int {
	path, body := httpForm(m)
	r, err := http.NewRequestWithContext(t.Context(), m.route.Verb, server.URL+path, strings.NewReader(body))
	noError(t, err)
	if secret != "" {
		r.Header.Set("Authorization", "Bearer "+secret)
	}
	resp, err := server.Client().Do(r)
	noError(t, err)
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusUpgradeRequired {
		return resp.StatusCode
	}
	// Open the WebSocket as a browser does, without an Authorization header.
	ws, _, err := websocket.Dial(t.Context(), server.URL+path, &websocket.DialOptions{Subprotocols: []string{"berth", "berth.bearer." + secret}})
	noError(t, err)
	defer func() { _ = ws.CloseNow() }()
	noError(t, ws.Write(t.Context(), websocket.MessageText, []byte(`{"start":{}}`)))
	_, reply, err := ws.Read(t.Context())
	noError(t, err)
	return problem.Kind(fmt.Sprint(response{body: string(reply)}.problem(t, 0)["kind"])).HTTP()
}

// admitted reports whether the last call passed access control.
func (c *securedCluster) admitted(status int) bool {
	denied := slices.ContainsFunc(c.audited(), func(r audit.Record) bool { return r.Result == "denied" })
	if status == http.StatusForbidden && !denied {
		c.t.Error("a denial is missing from the audit log")
	}
	return status != http.StatusUnauthorized && status != http.StatusForbidden && (status != http.StatusNotFound || !denied)
}

// ownerOf returns the secret of a login of a new user, who is a namespace's only member.
func (c *securedCluster) ownerOf(namespace string) string {
	user := &berthv1.User{Id: namespace + "-owner", Name: namespace + "-owner", Source: berthv1.User_local}
	c.update(func(tx *state.Tx) {
		tx.PutUser(&berthv1.UserRecord{User: user})
		tx.PutNamespace(&berthv1.Namespace{Name: namespace, Members: []*berthv1.NamespaceMember{{Kind: tenancy.User, Id: user.GetId(), Role: tenancy.Owner}}})
	})
	return c.loginOf(user.GetId())
}

// TestPermissionMatrix calls every RPC and route as every kind of caller, on the leader and through
// the follower. All paths must agree with testdata/permissions.txt.
func TestPermissionMatrix(t *testing.T) {
	if testing.Short() {
		suite.Full(t) // thousands of sequential calls are slow under the race detector
	}
	c := newSecuredCluster(t)
	c.addTenants()
	c.leader.refuses(problem.New(problem.Invalid, "", "the fixture is read-only"))
	for _, server := range c.members {
		server.api.fair = newFairLimiter(1000) // a call beyond its tenant's share never reaches access control
	}
	all, allowed := serverMethods(), map[string]string{}
	for _, h := range c.follower.api.gateway.Handwritten {
		all[h.Verb+" "+h.Path] = &method{route: gateway.Route{Verb: h.Verb, Path: h.Path}}
	}
	for _, who := range []string{"admin", "operator", "developer", "developer:shop", "viewer", "scheduler", "backups", "admin:rival", "shop-owner", "rival-owner", "node", "server", "anonymous"} {
		secret, config := "", map[string]*tls.Config{"node": c.asNode, "server": c.asServer, "anonymous": c.asUser}[who]
		if project, ok := strings.CutSuffix(who, "-owner"); ok {
			secret, config = c.ownerOf(project), c.asUser
		} else if config == nil {
			secret, config = c.token(who), c.asUser
		}
		results := map[string][]bool{}
		for _, server := range c.members {
			conn, web := c.connect(server, config), httptest.NewServer(server.api.Handler())
			for name, m := range all {
				if m.in != nil {
					_, err := invokeMethod(withToken(t.Context(), secret), conn, m, sampleRequest(m))
					results[name] = append(results[name], c.admitted(problem.KindOf(err).HTTP()))
				}
				if m.in == nil || m.route.Path != "" && methods()[m.name] != nil && config == c.asUser {
					results[name] = append(results[name], c.admitted(httpStatus(t, web, secret, m)))
				}
			}
			web.Close()
		}
		for name, paths := range results {
			if slices.Contains(paths, !paths[0]) {
				t.Errorf("%s as %s: the result depends on the path: %v", name, who, paths)
			} else if paths[0] {
				allowed[name] += " " + who
			}
		}
	}
	var got strings.Builder
	got.WriteString("# Callers that pass access control, for objects in namespace shop.\n")
	for _, name := range slices.Sorted(maps.Keys(all)) {
		fmt.Fprintf(&got, "%-40s%s\n", name, allowed[name])
	}
	if *updateMatrix {
		noError(t, os.WriteFile("testdata/permissions.txt", []byte(got.String()), 0o644))
	}
	want, err := os.ReadFile("testdata/permissions.txt")
	noError(t, err)
	if diff := gocmp.Diff(string(want), got.String()); diff != "" {
		t.Errorf("permissions changed; review them and run with -update-permissions (-want +got):\n%s", diff)
	}
}

// TestNoMethodRevealsAnotherNamespace searches every response and error for the other tenant.
func TestNoMethodRevealsAnotherNamespace(t *testing.T) {
	c := newSecuredCluster(t)
	c.addTenants()
	c.leader.refuses(problem.New(problem.Invalid, "", "the fixture is read-only"))
	conn := c.connect(c.follower, c.asUser)
	reveals := func(policy string) (found []string) {
		ctx := withToken(t.Context(), c.token(policy))
		for name, m := range serverMethods() {
			req := sampleRequest(m)
			if f := m.in.Descriptor().Fields().ByName("namespace"); f != nil && strings.Contains(name, "/List") {
				req = m.in.New().Interface()
				permit.FieldOf(req, "namespace").Set("*")
			}
			if text := fmt.Sprint(invokeMethod(ctx, conn, m, req)); strings.Contains(text, "rival") || strings.Contains(text, rivalID) {
				found = append(found, name+": "+text)
			}
		}
		return found
	}
	if found := reveals("admin:shop"); len(found) > 0 {
		t.Errorf("responses name another namespace:\n%s", strings.Join(found, "\n"))
	}
	if found := reveals("admin"); len(found) < 15 {
		t.Errorf("only %d methods show the other namespace to an admin, so the fixture proves too little", len(found))
	}
}
