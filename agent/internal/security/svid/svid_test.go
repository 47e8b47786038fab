package svid

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/berthd/berth/agent/internal/core/discovery"
	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// issue returns an identity from a new CA.
func issue(t testing.TB, path string, ttl time.Duration) *berthv1.SVID {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	id := &url.URL{Scheme: "spiffe", Host: "c1", Path: path}
	root := &x509.Certificate{Subject: pkix.Name{CommonName: "CA"}, NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
	sign := func(c *x509.Certificate) string {
		der, err := x509.CreateCertificate(rand.Reader, c, root, key.Public(), key)
		check(t, err)
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	}
	keyDER, _ := x509.MarshalPKCS8PrivateKey(key)
	return &berthv1.SVID{
		Id: id.String(), Chain: sign(&x509.Certificate{URIs: []*url.URL{id}, NotAfter: time.Now().Add(ttl), KeyUsage: x509.KeyUsageDigitalSignature}),
		Key: string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})), Bundle: sign(root), FederatedBundles: map[string]string{"c2": sign(root)},
	}
}

// startAgent returns a new hook and its task, with a function that stops them.
func startAgent(t *testing.T, secrets string) (*Hook, *hook.Task, func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	stop := func() { cancel(); wg.Wait() }
	t.Cleanup(stop)
	return &Hook{Catalog: discovery.New()}, &hook.Task{
		Alloc: hook.Alloc{ID: "a"}, Spec: &berthv1.Task{Name: "t", Driver: "plugin", Identity: &berthv1.WorkloadIdentity{X509: true}},
		Resolved: &drivers.Task{ID: "a/t", Dirs: drivers.Dirs{Secrets: secrets}},
		Go:       func(f func(context.Context)) { wg.Go(func() { f(ctx) }) }, Wake: func() {}, Event: func(_, _ string) {},
	}, stop
}

func TestContainerInUserNamespaceHasSocketOutsideSecrets(t *testing.T) {
	dir, err := os.MkdirTemp("", "svid") //nolint:usetesting // t.TempDir is too long for a socket address
	check(t, err)
	defer os.RemoveAll(dir)
	h, task, _ := startAgent(t, t.TempDir())
	task.StateDir, task.Group, task.Spec.Driver = dir, &berthv1.Group{UserNamespace: true}, "container"
	check(t, h.Recover(t.Context(), task))
	h.Catalog.Know(&berthv1.Known{Topic: berthv1.SVIDTopic("a", "t", ""), Svid: issue(t, "/web", time.Hour)})
	result, err := h.Setup(t.Context(), task)
	check(t, err)
	if len(result.Mounts) != 1 || result.Env["SPIFFE_ENDPOINT_SOCKET"] != "unix://"+result.Mounts[0].Destination+"/"+socketFile {
		t.Fatalf("the task gets %+v", result)
	}
	svid, err := workloadapi.FetchX509SVID(t.Context(), workloadapi.WithAddr("unix://"+result.Mounts[0].Source+"/"+socketFile))
	if err != nil || svid.ID.Path() != "/web" {
		t.Errorf("got %v, %v", svid, err)
	}
}

func TestFilesAndWorkloadAPI(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	secrets, err := os.MkdirTemp("", "svid") //nolint:usetesting // t.TempDir is too long for a socket address
	check(t, err)
	defer os.RemoveAll(secrets)
	h, task, stop := startAgent(t, secrets)
	send := func(path string) {
		h.Catalog.Know(&berthv1.Known{Topic: berthv1.SVIDTopic("a", "t", ""), Svid: issue(t, path, time.Hour)})
	}
	check(t, h.Recover(ctx, task)) // subscribes
	send("/first")
	result, err := h.Setup(ctx, task)
	check(t, err)
	verify := func(from string, svid *x509svid.SVID, bundles x509bundle.Source, path string) {
		t.Helper()
		if id, _, err := x509svid.Verify(svid.Certificates, bundles); err != nil || id.Path() != path {
			t.Fatalf("%s: %v, %v; want %s", from, id, err, path)
		}
	}
	verifyFiles := func(path string) {
		t.Helper()
		svid, err := x509svid.Load(result.Env["BERTH_SVID_FILE"], result.Env["BERTH_SVID_FILE"])
		check(t, err)
		bundle, err := x509bundle.Load(spiffeid.RequireTrustDomainFromString("c1"), result.Env["BERTH_BUNDLE_FILE"])
		check(t, err)
		verify("files", svid, bundle, path)
	}
	verifyFiles("/first")

	t.Setenv(workloadapi.SocketEnv, result.Env["SPIFFE_ENDPOINT_SOCKET"])
	client, err := workloadapi.NewX509Source(ctx)
	check(t, err)
	defer client.Close()
	for _, path := range []string{"/first", "/second"} {
		for svid, _ := client.GetX509SVID(); svid.ID.Path() != path; svid, _ = client.GetX509SVID() {
			send(path)
			check(t, client.WaitUntilUpdated(ctx))
		}
		fetched, err := workloadapi.FetchX509Context(ctx)
		check(t, err)
		verify("API", fetched.DefaultSVID(), fetched.Bundles, path)
	}
	if bundles, err := workloadapi.FetchX509Bundles(ctx); err != nil || bundles.Len() != 2 {
		t.Fatalf("bundles: %v, %v", bundles, err)
	}
	_, err = h.Refresh(ctx, task, nil)
	check(t, err)
	verifyFiles("/second")

	// Without a server, the next agent serves the files.
	stop()
	h, task, _ = startAgent(t, secrets)
	check(t, h.Recover(ctx, task))
	fetched, err := workloadapi.FetchX509Context(ctx)
	check(t, err)
	verify("API after a restart", fetched.DefaultSVID(), fetched.Bundles, "/second")

	conn, err := grpc.NewClient("unix://"+filepath.Join(secrets, socketFile), grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(t, err)
	defer conn.Close()
	stream, err := workload.NewSpiffeWorkloadAPIClient(conn).FetchX509SVID(ctx, &workload.X509SVIDRequest{})
	check(t, err)
	if _, err := stream.Recv(); status.Code(err) != codes.InvalidArgument {
		t.Errorf("without the security header: %v", err)
	}
}

// FuzzParse covers the files, which a task can change.
func FuzzParse(f *testing.F) {
	valid, expired := issue(f, "/a", time.Hour), issue(f, "/a", -time.Minute)
	if parse(valid.GetChain()+valid.GetKey(), "b") == nil || parse(expired.GetChain()+expired.GetKey(), "b") != nil {
		f.Fatal("parse must accept only the valid identity")
	}
	f.Add(valid.GetChain() + valid.GetKey())
	f.Add(valid.GetBundle() + valid.GetKey())
	f.Fuzz(func(t *testing.T, text string) {
		if svid := parse(text, "b"); svid != nil && svid.GetChain()+svid.GetKey() != text {
			t.Errorf("parsed %v", svid)
		}
	})
}
