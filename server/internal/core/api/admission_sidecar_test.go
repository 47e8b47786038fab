package api

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/internal/workload/workloadkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/image/cosign/cosigntest"
	"github.com/berthd/berth/server/internal/workload/sidecar"
)

func TestSidecarsUnderAnImagePolicy(t *testing.T) {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	repo := cosigntest.Repository{}
	signed := repo.Push("signed", "a")
	repo.Push("plain", "b")
	repo.Attest(key, signed, cosigntest.Statement(signed, cosigntest.Sign, "{}"))
	image, _ := serveRepository(t, repo)
	c := newSecuredCluster(t)
	c.addNamespaces("lab")
	admin, api := c.token("admin"), c.leader.api
	submit := func(name string) response { return c.rest(admin, "POST", "/v1/jobs", labJob(name, "")) }
	stored := func(name string) *berthv1.Job { return api.store.View().Job("lab", name) }
	declare := func(name, tag string) {
		t.Helper()
		c.rest(admin, "PUT", "/v1/resources/sidecar/"+name, fmt.Sprintf(`{"spec": {"tasks": [{"name": %q, "driver": "container",
			"config": {"image": "%s:%s", "auth_variable": "login"}}]}}`, name, image, tag)).contains(t, 200, "")
	}
	wantSigned := func(job string, want int) {
		t.Helper()
		if got := strings.Count(fmt.Sprint(stored(job).GetGroups()), ":signed@"+signed); got != want {
			t.Fatalf("job %s has %d signed images, want %d", job, got, want)
		}
	}
	c.rest(admin, "POST", "/v1/variables", `{"variable": {"name": "login", "namespace": "lab", "items": {"username": "u", "password": "secret"}}}`).contains(t, 200, "")
	declare("logs", "plain")
	declare("metrics", "plain")
	submit("web").contains(t, 200, "")
	submit("api").contains(t, 200, "")
	c.rest(admin, "PUT", "/v1/resources/image_policy/signed",
		fmt.Sprintf(`{"spec": {"exempt_drivers": ["mock"], "keys": [{"name": "ci", "public_key": %q}], "signature": {}}}`, cosigntest.PEM(key))).contains(t, 200, "")
	submit("new").contains(t, 403, "has no signature (sidecar/logs injects this task)")
	submit("web").contains(t, 403, "ask an operator to change sidecar/metrics")

	// The refused tasks of one sidecar do not block the update of another.
	declare("logs", "signed")
	declare("metrics", "signed")
	sources := sidecar.Sources(api.store.View())
	logs := sources[slices.IndexFunc(sources, func(s sidecar.Source) bool { return s.Name == "sidecar/logs" })]
	noError(t, api.features.Workload.UpdateInjected(t.Context(), stored("web"), logs))
	wantSigned("web", 1)

	// A submission does not keep refused tasks.
	for _, job := range []string{"web", "api"} {
		submit(job).contains(t, 200, "")
		wantSigned(job, 2)
	}

	// Tasks that admission refuses everywhere fail the update, so that jobs can still be submitted.
	declare("trace", "plain")
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() { api.LeaderLoops()["sidecars"](ctx) })
	var status *berthv1.SidecarStatus
	for ; status.GetState() == ""; time.Sleep(5 * time.Millisecond) {
		status = workloadkind.SidecarStatus(api.store.View().Resource(workloadkind.Sidecar.Ref("", "trace")))
	}
	if status.GetState() != workloadkind.SidecarFailed || !strings.Contains(status.GetFailure(), "has no signature") || len(status.GetStable()) > 0 {
		t.Fatalf("status: %v", status)
	}
	submit("new").contains(t, 200, "")
	wantSigned("new", 2)
}

// An update of a sidecar stores only its tasks, so it cannot give an older job a user namespace or a network.
func TestSidecarsUnderIsolationLimits(t *testing.T) {
	c := newSecuredCluster(t)
	c.addNamespaces("lab")
	admin, api := c.token("admin"), c.leader.api
	stored := func() *berthv1.Job { return api.store.View().Job("lab", "web") }
	update := func(limits, image string) error {
		t.Helper()
		c.replaceLimits(admin, securitykind.Limits.Ref("", "lab"), limits).contains(t, 200, "")
		c.rest(admin, "PUT", "/v1/resources/sidecar/logs",
			fmt.Sprintf(`{"spec": {"tasks": [{"name": "logs", "driver": "container", "config": {"image": %q}}]}}`, image)).contains(t, 200, "")
		sources := sidecar.Sources(api.store.View())
		return api.features.Workload.UpdateInjected(t.Context(), stored(), sources[slices.IndexFunc(sources, func(s sidecar.Source) bool { return s.Name == "sidecar/logs" })])
	}
	const both = `{"require_user_namespace": true, "runtimes": ["runsc"]}`
	c.rest(admin, "POST", "/v1/jobs", labJob("web", "")).contains(t, 200, "")
	for limits, refusal := range map[string]string{`{"require_user_namespace": true}`: "submitted without one", `{"runtimes": ["runsc"]}`: `cannot use the network mode "host"`} {
		if err := update(limits, "logs.invalid/logs:1"); !strings.Contains(fmt.Sprint(err), refusal) {
			t.Errorf("%s: got %v, want %q", limits, err, refusal)
		}
	}

	c.rest(admin, "PUT", "/v1/resources/limits/lab", `{"spec": `+both+`}`).contains(t, 200, "")
	c.rest(admin, "POST", "/v1/jobs", labJob("web", "")).contains(t, 200, "")
	noError(t, update(both, "logs.invalid/logs:2"))
	g := stored().GetGroups()[0]
	config := g.GetTasks()[len(g.GetTasks())-1].GetConfig().AsMap()
	if !g.GetUserNamespace() || config["runtime"] != "runsc" || config["image"] != "logs.invalid/logs:2" {
		t.Errorf("after a submission and an update: %v", g)
	}
}
