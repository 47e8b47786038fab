package api

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// replaceLimits writes limits with a check-and-set, which removes the stored fields that spec omits.
func (c *securedCluster) replaceLimits(secret string, ref *berthv1.ResourceRef, spec string) response {
	body := fmt.Sprintf(`{"spec": %s, "check": true, "check_revision": "%d"}`, spec, c.leader.store.View().Resource(ref).GetSpecRevision())
	return c.rest(secret, "PUT", "/v1/resources/"+ref.GetKind()+"/"+ref.GetName(), body)
}

func TestLimits(t *testing.T) {
	c := newSecuredCluster(t)
	c.addNamespaces("lab")
	operator, developer := c.token("operator"), c.token("developer:lab")
	submit := func(secret, name, job, group, task string) response {
		body := fmt.Sprintf(`{"job": {"name": %q, "namespace": "lab", %s "groups": [{"name": "g", %s "tasks": [{"name": "t", %s "driver": "exec"}]}]}}`,
			name, job, group, task)
		plan, run := c.rest(secret, "POST", "/v1/jobs/plan", body), c.rest(secret, "POST", "/v1/jobs", body)
		if plan.status != run.status {
			t.Errorf("plan and run disagree: %s and %s", plan.body, run.body)
		}
		return run
	}
	const plain = `"config": {"command": "true"},`
	limit := func(spec string) response {
		return c.replaceLimits(operator, securitykind.Limits.Ref("", "lab"), spec)
	}
	preempts := func() bool { return c.leader.store.View().Job("lab", "a").GetPreempt() }

	// An upgraded cluster has no limits.
	submit(developer, "a", `"priority": 100,`, "", plain).contains(t, 200, "")

	c.rest(operator, "PUT", "/v1/resources/default_limits/default", `{"spec": `+protojson.Format(resource.Encode(securitykind.DefaultLimits.Example))+`}`).contains(t, 200, "")
	for want, parts := range map[string][3]string{
		"priority of at most 50":      {`"priority": 51,`, "", plain},
		"reserving whole nodes":       {"", `"whole_node": true,`, plain},
		"at most 16 ports":            {"", `"network": {"ports": [{"name": "p", "static": 2000, "count": 17}]},`, plain},
		"static port 1023":            {"", `"network": {"ports": [{"name": "p", "static": 1023, "count": 2}]},`, plain},
		"which is 32 MiB":             {"", "", plain + `"resources": {"memory_mib": 16, "memory_max_mib": 33},`},
		"oom_score_adj of at least 0": {"", "", `"config": {"command": "true", "oom_score_adj": -1},`},
	} {
		submit(developer, "a", parts[0], parts[1], parts[2]).contains(t, 403, want)
		submit(operator, "b", parts[0], parts[1], parts[2]).contains(t, 200, "")
	}
	if submit(developer, "a", "", "", plain).contains(t, 200, ""); preempts() {
		t.Error("the developer's job may preempt")
	}
	c.rest(developer, "POST", "/v1/jobs/a/revert", `{"namespace": "lab", "version": "1"}`).contains(t, 403, "priority")

	// A namespace's limits replace single defaults, and bind operators too.
	limit(`{"max_priority": 70, "preempt": true, "static_ports": ["80"], "node_pools": ["lab"]}`).contains(t, 200, "")
	const pool = `"node_pool": "lab",`
	if submit(developer, "a", pool+`"priority": 70,`, `"network": {"ports": [{"name": "p", "static": 80}]},`, plain).contains(t, 200, ""); !preempts() {
		t.Error("the job may not preempt")
	}
	submit(developer, "a", pool, `"network": {"ports": [{"name": "p", "static": 8080}]},`, plain).contains(t, 403, "port 8080")
	submit(developer, "a", pool, "", plain+`"resources": {"memory_mib": 16, "memory_max_mib": 33},`).contains(t, 403, "memory_max")
	submit(operator, "a", `"node_pool": "all",`, "", plain).contains(t, 403, "only the node pools lab")
	limit(`{"host_network": false}`).contains(t, 200, "")
	for _, caller := range []string{developer, operator} {
		submit(caller, "a", "", `"network": {"mode": "host"},`, plain).contains(t, 403, `mode "host"`)
	}
	limit(`{"tolerations": ["gpu"]}`).contains(t, 200, "")
	submit(developer, "a", `"tolerations": [{"key": "gpu", "operator": "exists"}],`, "", plain).contains(t, 200, "")
	submit(developer, "a", "", `"tolerations": [{"operator": "exists"}],`, plain).contains(t, 403, "only tolerations of the taints gpu")
	limit(`{"drivers": ["container"]}`).contains(t, 200, "")
	submit(developer, "a", "", "", plain).contains(t, 403, "only the drivers container")

	limit(`{"max_count": {"job": "2", "*": "1"}}`).contains(t, 200, "")
	submit(developer, "a", "", "", plain).contains(t, 200, "")
	submit(developer, "c", "", "", plain).contains(t, 429, "limit of 2")
	for _, name := range []string{"first", "first", "second"} {
		status := map[string]int{"first": 200, "second": 429}[name]
		c.rest(developer, "PUT", "/v1/resources/apply_set/"+name, `{"namespace": "lab"}`).contains(t, status, "")
		c.rest(developer, "POST", "/v1/variables", `{"variable": {"namespace": "lab", "name": "`+name+`", "items": {"k": "v"}}}`).contains(t, status, "")
	}

	for spec, want := range map[string]string{
		`{"max_priority": 101}`: "100", `{"static_ports": ["9-1"]}`: "invalid port range", `{"max_count": {"jobs": "1"}}`: "not a kind",
		`{"max_count": {"job": "many"}}`: "whole number",
	} {
		limit(spec).contains(t, 400, want)
	}
}

// TestLimitsOfStoredJobs covers the calls that add work without sending a spec.
func TestLimitsOfStoredJobs(t *testing.T) {
	c := newSecuredCluster(t)
	c.addNamespaces("lab")
	operator, developer := c.token("operator"), c.token("developer:lab")
	submit := func(secret, name, fields string) response {
		return c.rest(secret, "POST", "/v1/jobs", fmt.Sprintf(`{"job": {"name": %q, "namespace": "lab", %s "groups": [{"name": "g", "count": 2,
			"tasks": [{"name": "t", "driver": "exec", "config": {"command": "true"}}]}]}}`, name, fields))
	}
	call := func(path, fields string) response {
		return c.rest(developer, "POST", "/v1/jobs/"+path, `{`+fields+`"namespace": "lab"}`)
	}
	limit := func(spec string) {
		c.replaceLimits(operator, securitykind.DefaultLimits.Ref("", "default"), spec).contains(t, 200, "")
	}
	submit(operator, "web", `"priority": 90,`).contains(t, 200, "")
	submit(operator, "convert", `"priority": 90, "type": "batch", "parameters": {},`).contains(t, 200, "")
	submit(operator, "report", `"priority": 90, "type": "batch", "schedule": {"crons": ["@yearly"], "overlap": "allow"},`).contains(t, 200, "")
	adding := map[string]string{"web/scale": `"count": 3,`, "convert/dispatch": "", "report/force": ""}

	limit(`{"max_priority": 20}`)
	for path, fields := range adding {
		call(path, fields).contains(t, 403, "priority of at most 20")
	}
	call("web/scale", `"count": 1,`).contains(t, 200, "")
	submit(developer, "explicit", `"priority": 50,`).contains(t, 403, "priority of at most 20")
	submit(developer, "plain", "").contains(t, 200, "")
	if got := c.leader.store.View().Job("lab", "plain").GetPriority(); got != 20 {
		t.Errorf("the default priority is %d, want the limit", got)
	}

	limit(`{"preempt": false, "max_count": {"job": "6"}}`)
	for path, fields := range adding {
		call(path, fields).contains(t, 200, "")
	}
	for job := range c.leader.store.View().Jobs("lab", "") {
		if (job.GetParent() != "" || job.GetName() == "web") && job.GetPreempt() {
			t.Errorf("%s may preempt", job.GetName())
		}
	}
	call("convert/dispatch", "").contains(t, 429, "limit of 6")
	call("report/force", "").contains(t, 429, "limit of 6")

	c.rest(operator, "PUT", "/v1/namespaces/lab", `{"allowed_drivers": ["container"]}`).contains(t, 200, "")
	call("web/revert", `"version": "1",`).contains(t, 403, "not allowed in namespace")
}

func TestSetRecordsOnlyWhatTheCallerMayDelete(t *testing.T) {
	c := newSecuredCluster(t)
	c.addNamespaces("lab")
	put := func(role, members string, want ...string) {
		t.Helper()
		c.rest(c.token(role), "PUT", "/v1/resources/apply_set/s", `{"namespace": "lab", "spec": {"members": [`+members+`]}}`).contains(t, 200, "")
		if got := resource.ApplySet.Spec(c.leader.store.View().Resource(resource.ApplySet.Ref("lab", "s"))).GetMembers(); !slices.Equal(got, want) {
			t.Errorf("members written by %s: %q, want %q", role, got, want)
		}
	}
	put("operator", `"namespace//lab", "policy//p"`, "namespace//lab")
	put("developer:lab", `"namespace//lab", "job/lab/a", "var/lab/a/b", "job/shop/a", "job//a", "limits//lab", "limits/lab/lab", "Limits/lab/lab",
		"namespace/lab/shop", "policy/lab/p", "reservation/lab/r", "default_limits/lab/default", "apply_set/shop/s"`, "namespace//lab", "job/lab/a", "var/lab/a/b")
}

func TestVariableInUse(t *testing.T) {
	c := newSecuredCluster(t)
	operator := c.token("operator")
	c.rest(operator, "POST", "/v1/variables", `{"variable": {"name": "db", "items": {"k": "v"}}}`).contains(t, 200, "")
	c.rest(operator, "POST", "/v1/jobs", `{"job": {"name": "web", "groups": [{"name": "g", "tasks": [{"name": "t", "driver": "exec",
		"config": {"command": "true"}, "templates": [{"destination": "secrets/x", "data": "{{ (var \"db\").k }}"}]}]}]}}`).contains(t, 200, "")
	c.rest(operator, "DELETE", "/v1/variables/db?if_unused=true", "").contains(t, 409, "used by job web")
	c.rest(operator, "DELETE", "/v1/jobs/web", "").contains(t, 200, "")
	c.rest(operator, "DELETE", "/v1/variables/db?if_unused=true", "").contains(t, 200, "")
}

func TestWritingOneLimitKeepsTheOthers(t *testing.T) {
	c := newSecuredCluster(t)
	c.addNamespaces("lab")
	operator := c.token("operator")
	for _, path := range []string{"/v1/resources/limits/lab", "/v1/resources/default_limits/default"} {
		c.rest(operator, "PUT", path, `{"spec": {"enforce_disk": true, "drivers": ["container"], "max_count": {"job": "5"}}}`).contains(t, 200, "")
		c.rest(operator, "PUT", path, `{"spec": {"whole_node": true, "max_count": {"*": "9"}}}`).contains(t, 200, "")
		for _, kept := range []string{"enforce_disk", "container", `"job"`, "whole_node"} {
			c.rest(operator, "GET", path, "").contains(t, 200, kept)
		}
	}
}
