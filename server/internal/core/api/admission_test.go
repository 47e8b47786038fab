package api

import (
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func labJob(name, fields string) string {
	return fmt.Sprintf(`{"job": {"name": %q, "namespace": "lab", %s "groups": [{"name": "g", "tasks": [{"name": "t", "driver": "mock"}]}]}}`, name, fields)
}

func TestSidecarAdmission(t *testing.T) {
	c := newSecuredCluster(t)
	c.addNamespaces("lab")
	admin, developer := c.token("admin"), c.token("developer:lab")
	sidecar := func(secret, fields, task string) response {
		return c.rest(secret, "PUT", "/v1/resources/sidecar/logs", fmt.Sprintf(`{"spec": {%s "tasks": [{"name": "ship", %s}]}}`, fields, task))
	}
	submit := func(body string) response { return c.rest(developer, "POST", "/v1/jobs", body) }
	stored := func(name string) *berthv1.Job { return c.leader.store.View().Job("lab", name) }
	wantTasks := func(name, want string) {
		t.Helper()
		var got []string
		for _, task := range stored(name).GetGroups()[0].GetTasks() {
			got = append(got, task.GetName()+task.GetEnv()["V"])
		}
		if strings.Join(got, " ") != want {
			t.Fatalf("tasks of %s: %v, want %s", name, got, want)
		}
	}
	const privileged = `"driver": "exec", "user": "root", "config": {"command": "true"}, "env": {"V": "%d"}`
	for want, parts := range map[string][2]string{
		"cannot be injected": {"", `"driver": "qemu"`}, "cannot be the leader": {"", `"driver": "mock", "leader": true`},
		"reserved": {"", `"driver": "mock", "env": {"BERTH_X": "1"}`}, "would select all": {`"namespaces": [],`, `"driver": "mock"`},
		"the limit is 2m": {`"min_healthy_time": "600s",`, `"driver": "mock"`}, "invalid value": {`"jobs": ["a b"],`, `"driver": "mock"`},
		"the limit is 16 KiB": {"", `"driver": "mock", "env": {"X": "` + strings.Repeat("x", 17<<10) + `"}`},
	} {
		sidecar(admin, parts[0], parts[1]).contains(t, 400, want)
	}

	// The writer of the sidecar needs the capabilities for its tasks, and the submitter of a job does not.
	c.rest(admin, "POST", "/v1/policies", `{"name": "settings", "cluster": ["cluster-read", "cluster-write"], "namespaces": [{"name": "*", "capabilities": ["read"]}]}`).contains(t, 200, "")
	sidecar(c.token("settings"), "", `"driver": "mock"`).contains(t, 403, "submit")
	submit(labJob("done", `"type": "batch",`)).contains(t, 200, "")
	sidecar(admin, `"skip_meta": {"logs": "no*"},`, fmt.Sprintf(privileged, 1)).contains(t, 200, "")
	// The status names the jobs of all tenants.
	c.rest(developer, "GET", "/v1/resources/sidecar/logs", "").contains(t, 403, "read")
	c.rest(developer, "POST", "/v1/jobs/plan", strings.Replace(labJob("web", ""), "{", `{"diff": true,`, 1)).contains(t, 200, "tasks[ship]")
	submit(labJob("web", "")).contains(t, 200, "")
	wantTasks("web", "t ship1")
	submit(labJob("quiet", `"meta": {"logs": "none"},`)).contains(t, 200, "")
	wantTasks("quiet", "t")
	submit(strings.Replace(labJob("clash", ""), `"t"`, `"ship"`, 1)).contains(t, 400, "sidecar/logs injects a task named")

	// A user's own task with the mark is dropped.
	submit(strings.Replace(labJob("marked", ""), `"tasks": [`, `"tasks": [{"name": "x", "driver": "mock", "injected": {"source": "sidecar/logs"}},`, 1)).contains(t, 200, "")
	wantTasks("marked", "t ship1")

	// No form of the job makes a new version, even while the sidecar's update has not reached it.
	sidecar(admin, "", fmt.Sprintf(privileged, 2)).contains(t, 200, "")
	forms := [][]byte{[]byte(protojson.MarshalOptions{UseProtoNames: true}.Format(stored("web")))}
	for _, syntax := range []jobspec.Syntax{jobspec.HCL, jobspec.JSON, jobspec.YAML} {
		text, err := jobspec.Marshal(stored("web"), syntax)
		noError(t, err)
		forms = append(forms, text)
	}
	for _, text := range forms {
		job, err := jobspec.Parse(text, jobspec.Options{})
		noError(t, err)
		submit(`{"job": `+protojson.Format(job)+`}`).contains(t, 200, `"unchanged":true`)
	}
	submit(`{"job": `+string(forms[0])+`}`).contains(t, 200, `"unchanged":true`)
	submit(labJob("done", `"type": "batch",`)).contains(t, 200, `"unchanged":true`)
	submit(labJob("done", `"type": "batch", "priority": 40,`)).contains(t, 200, `"version":"2"`)
	wantTasks("done", "t ship2")

	// A revert cannot remove the tasks, and limits apply to them.
	submit(labJob("quiet", `"priority": 40,`)).contains(t, 200, "")
	c.rest(developer, "POST", "/v1/jobs/quiet/revert", `{"namespace": "lab", "version": "1"}`).contains(t, 200, "")
	wantTasks("quiet", "t ship2")
	c.rest(admin, "PUT", "/v1/resources/limits/lab", `{"spec": {"drivers": ["mock"]}}`).contains(t, 200, "")
	submit(labJob("new", "")).contains(t, 403, "tasks[ship].driver")
}

func TestAdmissionWebhook(t *testing.T) {
	c := newSecuredCluster(t)
	c.addNamespaces("lab")
	admin, developer := c.token("admin"), c.token("developer:lab")
	var last atomic.Pointer[berthv1.AdmissionRequest]
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		q := &berthv1.AdmissionRequest{}
		if err := protojson.Unmarshal(body, q); err != nil || r.Header.Get("Authorization") != "Bearer t0ken" {
			http.Error(w, "", http.StatusUnauthorized)
			return
		}
		switch last.Store(q); r.URL.Path {
		case "/hang":
			<-r.Context().Done()
			// Returning would send an empty 200 response, which the client can still read while it closes TLS.
			panic(http.ErrAbortHandler)
		case "/redirect":
			http.Redirect(w, r, "/allow", http.StatusTemporaryRedirect)
		default:
			io.WriteString(w, map[string]string{
				"/allow": `{"allowed": true, "warnings": ["mind\u001b the gap"], "extra": 1}`, "/empty": `{}`, "/html": "<html>", "/huge": strings.Repeat(" ", 1<<17),
				"/refuse": `{"allowed": false, "reason": "100% wrong", "field": "job.meta", "remedy": "add an owner"}`,
			}[r.URL.Path])
		}
	}))
	defer server.Close()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	c.rest(admin, "POST", "/v1/variables", fmt.Sprintf(`{"variable": {"name": "hook", "items": {"token": "t0ken", "ca": %q}}}`, ca)).contains(t, 200, "")
	put := func(secret, path, fields string) response {
		return c.rest(secret, "PUT", "/v1/resources/admission_webhook/rules", fmt.Sprintf(`{"spec": {%s "url": %q}}`, fields, server.URL+path))
	}
	hook := func(path, fields string) {
		t.Helper()
		put(admin, path, fields+`"credentials": "default/hook",`).contains(t, 200, "")
	}
	post := func(path, body string) response { return c.rest(developer, "POST", "/v1/jobs"+path, body) }
	put(admin, "/", `"timeout": "31s",`).contains(t, 400, "at most 30s")
	put(admin, "/?token=x", "").contains(t, 400, "credentials or a query")
	put(c.token("operator"), "/", `"credentials": "default/hook",`).contains(t, 403, "admin")

	hook("/allow", `"timeout": "30s",`)
	post("/plan", labJob("web", "")).contains(t, 200, "mind  the gap")
	if q := last.Load(); !q.GetDryRun() || q.GetOperation() != "submit" || q.GetCallerKind() != "token" || q.GetPrevious() != nil {
		t.Errorf("request: %v", q)
	}
	post("", labJob("web", `"source": {"text": "secret"},`)).contains(t, 200, "the gap")
	if q := last.Load(); q.GetDryRun() || q.GetJob().GetSource() != nil || q.GetJob().GetPriority() != 50 {
		t.Errorf("request: %v", q)
	}
	post("", labJob("web", `"priority": 40,`)).contains(t, 200, "")
	post("", labJob("task", `"type": "batch", "parameters": {},`)).contains(t, 200, "")

	hook("/refuse", `"timeout": "30s",`)
	for operation, call := range map[string][2]string{
		"submit": {"", labJob("web", "")}, "revert": {"/web/revert", `{"namespace": "lab", "version": "1"}`},
		"scale": {"/web/scale", `{"namespace": "lab", "count": 3}`}, "dispatch": {"/task/dispatch", `{"namespace": "lab"}`},
	} {
		if post(call[0], call[1]).contains(t, 403, "refuses the job: 100% wrong"); last.Load().GetOperation() != operation {
			t.Errorf("%s was sent as %s", operation, last.Load().GetOperation())
		}
	}
	if job := c.leader.store.View().Job("lab", "web"); job.GetVersion() != 2 {
		t.Errorf("a refused change made version %d", job.GetVersion())
	}
	for fields, want := range map[string]string{
		`"mode": "warn", "timeout": "30s",`: "would refuse", `"skip_namespaces": ["lab"],`: "", `"namespaces": ["default"],`: "", `"operations": ["scale"],`: "",
	} {
		hook("/refuse", fields)
		post("/plan", labJob("web", "")).contains(t, 200, want)
	}

	for path, want := range map[string]string{
		"/empty": "not a valid JSON object", "/html": "not a valid JSON object", "/huge": "exceeds 64 KiB", "/redirect": "HTTP status 307", "/hang": "did not respond within 50ms",
	} {
		timeout := map[bool]string{true: `"timeout": "0.05s",`, false: `"timeout": "30s",`}[path == "/hang"]
		hook(path, timeout)
		post("", labJob("web", "")).contains(t, 403, want)
		hook(path, timeout+`"on_failure": "allow",`)
		post("/plan", labJob("web", "")).contains(t, 200, want)
	}
	put(admin, "/allow", `"timeout": "30s",`).contains(t, 200, "")
	post("", labJob("web", "")).contains(t, 403, "certificate is not trusted")

	// Nothing that an operator needs depends on a broken webhook.
	put(admin, "/allow", `"credentials": "default/missing",`).contains(t, 200, "")
	post("", labJob("web", "")).contains(t, 403, "credentials are missing")
	post("/web/scale", `{"namespace": "lab", "count": 0}`).contains(t, 200, "")
	c.rest(developer, "DELETE", "/v1/jobs/web?namespace=lab", "").contains(t, 200, "")
	c.rest(admin, "DELETE", "/v1/resources/admission_webhook/rules", "").contains(t, 200, "")
	post("", labJob("web", "")).contains(t, 200, "")
	metrics := httptest.NewRecorder()
	c.leader.api.serveMetrics(metrics, httptest.NewRequest("GET", "/v1/metrics", nil))
	if want := `berth_admission_webhook_calls_total{result="refused",webhook="rules"} 5`; !strings.Contains(metrics.Body.String(), want) {
		t.Errorf("the metrics lack %s", want)
	}
}
