package api

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/image/cosign/cosigntest"
)

// serveRepository serves a repository that needs the password "secret". It returns the repository's
// name, and the number of requests that had the password.
func serveRepository(t *testing.T, repo cosigntest.Repository) (string, *atomic.Int32) {
	var authorized atomic.Int32
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password != "secret" {
			w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		authorized.Add(1)
		content, ok := repo[path.Base(r.URL.Path)]
		if !ok || strings.Contains(r.URL.Path, "/referrers/") {
			http.NotFound(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/vnd.oci.image.manifest.v1+json")
		if strings.Contains(content, `"Manifests"`) {
			w.Header().Set("Content-Type", "application/vnd.oci.image.index.v1+json")
		}
		io.WriteString(w, content)
	}))
	t.Cleanup(s.Close)
	return s.Listener.Addr().String() + "/web", &authorized
}

func TestImagePolicyCoversEverySubmission(t *testing.T) {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	repo := cosigntest.Repository{}
	signed := repo.Push("signed", "a")
	repo.Push("plain", "b")
	repo.Attest(key, signed, cosigntest.Statement(signed, cosigntest.Sign, "{}"))
	repo.Attach(signed, "text/spdx+json", `{"spdxVersion": "SPDX-2.3", "packages": [{"name": "zlib", "versionInfo": "1.2.13"}]}`)
	web, authorized := serveRepository(t, repo)
	c := newNetworkCluster(t)
	post := func(who, path, body string, status int, want string) {
		t.Helper()
		c.rest(c.tokens[who], "POST", "/v1/"+path, body).contains(t, status, want)
	}
	job := func(name, tag, more string) string {
		return fmt.Sprintf(`{"job": {"name": %q, "namespace": "shop", "type": "batch", %s "groups": [{"name": "g", "tasks": [
			{"name": "t", "driver": "container", "config": {"image": "%s:%s", "auth_variable": "login"}}]}]}}`, name, more, web, tag)
	}
	const inShop = `{"namespace": "shop"}`
	post("shop", "variables", `{"variable": {"name": "login", "namespace": "shop", "items": {"username": "u", "password": "secret"}}}`, 200, "")
	post("shop", "jobs", job("web", "plain", ""), 200, "")
	post("shop", "jobs", job("task", "plain", `"parameters": {},`), 200, "")
	post("shop", "jobs", job("cron", "plain", `"schedule": {"crons": ["0 0 29 2 *"]},`), 200, "")

	spec := fmt.Sprintf(`"namespaces": ["shop"], "keys": [{"name": "ci", "public_key": %q}], "signature": {}`, cosigntest.PEM(key))
	c.put("shop", "image_policy/signed", spec, 403, "cluster-write")
	c.rest(c.tokens["operator"], "PUT", "/v1/resources/image_policy/signed", `{"spec": {`+spec+`}}`).contains(t, 200, `"mode":"enforce"`)

	// A caller that may not read the variable cannot have the server send it to a registry.
	c.update(func(tx *state.Tx) {
		tx.PutPolicy(&berthv1.Policy{Name: "deployer", Namespaces: []*berthv1.NamespaceRule{{Name: "shop", Capabilities: []string{"read", "submit"}}}})
	})
	c.tokens["deployer"] = c.token("deployer")
	post("deployer", "jobs", job("other", "signed", ""), 403, "secret-read")
	if n := authorized.Load(); n > 0 {
		t.Errorf("the registry received the password %d times", n)
	}

	const unsigned = "has no signature"
	post("shop", "jobs/plan", job("web", "plain", ""), 403, unsigned)
	post("shop", "jobs", job("web", "signed", ""), 200, `"version":"2"`)
	post("shop", "jobs", job("web", "signed", ""), 200, `"unchanged":true`)
	post("shop", "jobs", job("web", "plain", ""), 403, unsigned)
	post("shop", "jobs/web/revert", `{"namespace": "shop", "version": 1}`, 403, unsigned)
	post("shop", "jobs/task/dispatch", inShop, 403, unsigned)
	post("shop", "jobs/cron/force", inShop, 403, unsigned)
	c.call("shop", "GET", "jobs/web?namespace=shop", 200, web+":signed@"+signed)

	c.call("shop", "GET", "image-uses?namespace=shop&prefix=web", 200, `"digest":"`+signed+`"`)
	c.call("shop", "GET", "image-uses?namespace=shop&page_size=2", 200, `"next_page_token":"`+rpc.EncodeToken("shop/web"))
	c.call("shop", "GET", "image-uses?namespace=shop&package=zlib&version=%3C1.3", 200, `"version":"1.2.13"`)
	c.call("shop", "GET", "image-uses?namespace=shop&package=zlib&prefix=task", 200, "the image has no SBOM")
	c.call("shop", "GET", "image-uses?namespace=shop&package=zlib&version=%3Cx", 400, "invalid version range")
	c.call("shop", "GET", "image-uses?namespace=shop&check=true&prefix=cron", 200, "is not pinned")
	for _, request := range [][2]string{{"rival", "namespace=*"}, {"shop", "namespace=shop&prefix=web&check=true"}, {"shop", "namespace=shop&prefix=web&package=zlib&version=1.3"}} {
		if r := c.call(request[0], "GET", "image-uses?"+request[1], 200, ""); strings.Contains(r.body, web) {
			t.Errorf("%v lists %s", request, r.body)
		}
	}
}

func TestAdmitRevert(t *testing.T) {
	repo := cosigntest.Repository{}
	digest := repo.Push("1", "a")
	web, _ := serveRepository(t, repo)
	c := newNetworkCluster(t)
	c.rest(c.tokens["shop"], "POST", "/v1/variables", `{"variable": {"name": "login", "namespace": "shop", "items": {"username": "u", "password": "secret"}}}`).contains(t, 200, "")
	c.rest(c.tokens["operator"], "PUT", "/v1/resources/image_policy/pin", `{"spec": {"digests": "pin"}}`).contains(t, 200, "")
	for version, want := range map[uint64]string{1: web + ":1@" + digest, 2: "was not found"} {
		config, _ := structpb.NewStruct(map[string]any{"image": fmt.Sprint(web, ":", version), "auth_variable": "login"})
		job := &berthv1.Job{Name: "web", Namespace: "shop", Version: version, Groups: []*berthv1.Group{{Tasks: []*berthv1.Task{{Driver: "container", Config: config}}}}}
		admitted, err := c.leader.api.AdmitRevert(job)
		if admitted != nil || err != nil {
			t.Fatalf("the first call waited for the registry: %v, %v", admitted, err)
		}
		for admitted == nil && err == nil {
			time.Sleep(5 * time.Millisecond)
			admitted, err = c.leader.api.AdmitRevert(job)
		}
		if got := fmt.Sprint(admitted, err); !strings.Contains(got, want) {
			t.Errorf("version %d: got %s, want %s", version, got, want)
		}
	}
}
