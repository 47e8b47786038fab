package artifact

import (
	"bufio"
	"context"
	"encoding/pem"
	"errors"
	"net"
	"net/http"
	"net/http/cgi"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"github.com/berthd/berth/drivers/egress"
	"github.com/berthd/berth/internal/testkit/egresstest"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func fetchWith(t *testing.T, p *egress.Policy, a *berthv1.Artifact) (string, error) {
	r := request(t, a)
	r.Egress = p
	_, err := Fetch(t.Context(), r)
	return r.TaskDir + "/local", err
}

func TestEgress(t *testing.T) {
	const base = "http://" + egresstest.Host
	for _, checksum := range []string{"", "file:" + base + "/sums"} {
		egresstest.Run(t, func(t *testing.T, p *egress.Policy) error {
			_, err := fetchWith(t, p, &berthv1.Artifact{Source: base + "/file", Checksum: checksum})
			return err
		})
	}
}

func TestHostDirs(t *testing.T) {
	t.Setenv("PATH", "") // git must not be needed to refuse a source
	allowed, other := public(t), public(t)
	write(t, allowed+"/f", 0o644)
	write(t, other+"/f", 0o644)
	p := &egress.Policy{HostDirs: []string{allowed}, Lookup: func(context.Context, string, string) ([]netip.Addr, error) { return nil, nil }}
	if _, err := fetchWith(t, p, &berthv1.Artifact{Source: "file://" + allowed + "/f"}); err != nil {
		t.Error(err)
	}
	for _, a := range []*berthv1.Artifact{
		{Source: "file://" + other + "/f"},
		{Source: "git::file://" + other},
		{Source: "file://" + allowed + "/f", Checksum: "file:http://" + egresstest.Host + "/sums?checksum=file:" + other + "/f"},
	} {
		if _, err := fetchWith(t, p, a); err == nil || !strings.Contains(err.Error(), "host file") {
			t.Errorf("%v: %v", a, err)
		}
	}
}

func TestGitProxyBlocks(t *testing.T) {
	policy := &egress.Policy{
		Lookup: func(context.Context, string, string) ([]netip.Addr, error) {
			return []netip.Addr{netip.MustParseAddr("169.254.7.7")}, nil
		},
		Dial: func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("dialed") },
	}
	for method, target := range map[string]string{"GET": "http://" + egresstest.Host + "/repo", "CONNECT": egresstest.Host} {
		proxy := &gitProxy{transport: policy.Transport(), password: "right"}
		for password, want := range map[string]int{"wrong": http.StatusProxyAuthRequired, "right": http.StatusBadGateway} {
			w, r := httptest.NewRecorder(), httptest.NewRequest(method, target, nil)
			r.Header.Set("Proxy-Authorization", basicAuth("git", password))
			if proxy.ServeHTTP(w, r); w.Code != want {
				t.Fatalf("%s with the %s password: status %d", method, password, w.Code)
			}
		}
		if err := *proxy.lastError.Load(); !problem.Is(err, problem.Invalid) {
			t.Errorf("%s: %v", method, err)
		}
	}
}

func TestGitProxyUsesUpstream(t *testing.T) {
	near, far := net.Pipe()
	defer far.Close()
	proxy := &gitProxy{transport: &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return near, nil }}}
	upstream := &url.URL{Scheme: "http", Host: "proxy.test", User: url.UserPassword("u", "p")}
	go proxy.connectThrough(upstream, httptest.NewRequest("CONNECT", "git.test:443", nil))
	r, err := http.ReadRequest(bufio.NewReader(far))
	if err != nil || r.RequestURI != "git.test:443" || r.Header.Get("Proxy-Authorization") != basicAuth("u", "p") {
		t.Errorf("got %+v, %v", r, err)
	}
}

// An ordinary checkout from the test's own servers must reach each of them through the policy's
// dialer: the redirector, the repository, and its submodule over TLS.
func TestGitOverHTTP(t *testing.T) {
	program, err := exec.LookPath("git")
	if err != nil {
		t.Skip("git is not installed")
	}
	root := t.TempDir()
	backend := &cgi.Handler{Path: program, Args: []string{"http-backend"}, Env: []string{"GIT_PROJECT_ROOT=" + root, "GIT_HTTP_EXPORT_ALL=1"}}
	app, lib := httptest.NewServer(backend), httptest.NewTLSServer(backend)
	defer app.Close()
	defer lib.Close()
	moved := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, app.URL+r.URL.RequestURI(), http.StatusFound)
	}))
	defer moved.Close()
	os.WriteFile(root+"/ca", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: lib.Certificate().Raw}), 0o644)
	os.WriteFile(root+"/config", []byte("[user]\nname=n\nemail=e@example.com\n[credential]\nhelper=store --file "+root+"/stored\n"), 0o644)
	t.Setenv("GIT_SSL_CAINFO", root+"/ca")
	t.Setenv("GIT_CONFIG_GLOBAL", root+"/config")
	t.Setenv("no_proxy", "*")
	setup := exec.Command("sh", "-ec", `git init lib; cd lib; touch file; git add .; git commit -m lib; cd ..
		git init app; cd app; git submodule add "$0/lib"; git commit -m app; git tag v1`, lib.URL)
	setup.Dir = root
	if out, err := setup.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	var dialed sync.Map
	dir, err := fetchWith(t, &egress.Policy{Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
		dialed.Store(address, true)
		return new(net.Dialer).DialContext(ctx, network, address)
	}}, &berthv1.Artifact{Source: "git::" + moved.URL + "/app?ref=v1&depth=1"})
	if _, missing := os.Stat(dir + "/lib/file"); err != nil || missing != nil {
		t.Fatal(err, missing)
	}
	for name, server := range map[string]*httptest.Server{"redirector": moved, "repository": app, "submodule": lib} {
		if _, ok := dialed.Load(server.Listener.Addr().String()); !ok {
			t.Errorf("git bypassed the policy for the %s", name)
		}
	}
	if _, err := os.Stat(root + "/stored"); err == nil {
		t.Error("git stored the proxy's password")
	}
}
