package api

import (
	"fmt"
	"strings"
	"testing"

	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// listenerOn returns a spec with one route.
func listenerOn(port int, route string) string {
	return fmt.Sprintf(`"listeners": [{"name": "l", "port": %d, "routes": [{%s}]}]`, port, route)
}

func TestLoadBalancerAdmission(t *testing.T) {
	c := newNetworkCluster(t)
	host := func(name string) string { return listenerOn(8080, `"service": "web", "host": "`+name+`"`) }
	redirect := func(port int) string { return listenerOn(port, `"redirect": {"scheme": "https"}`) }
	fixed := listenerOn(8080, `"backends": [{"addresses": ["10.1.0.9:80"]}]`)
	for _, step := range []struct {
		who, path, spec string
		status          int
		want            string
	}{
		{"shop", "load_balancer/a", host("secret.shop.example"), 200, `"by_tenant":true`},
		{"shop", "load_balancer/b", host("*.shop.example"), 200, ""},
		{"rival", "load_balancer/a", host("a.b.shop.example"), 409, "a host of another namespace"},
		{"rival", "load_balancer/a", host("shop.example"), 200, ""},
		{"shop", "load_balancer/c", host("*.com"), 403, "cluster-write"},
		{"shop", "load_balancer/c", host("*.co.uk"), 403, "public suffix"},
		{"shop", "load_balancer/c", host("web.rival.berth"), 400, "reserved"},
		{"shop", "load_balancer/c", host("web.shop.berth"), 200, ""},
		{"shop", "load_balancer/c", fixed, 403, "cluster-write"},
		{"operator", "load_balancer/c", fixed, 200, ""},
		{"operator", "load_balancer/c", redirect(7461), 400, "reserved for Berth"},
		{"shop", "load_balancer/c", redirect(80) + `, "address": "192.0.2.7"`, 400, "needs an address pool"},

		{"operator", "default_limits/default", `"static_ports": ["1024-65535"], "node_pools": ["default"], "drivers": ["container"]`, 200, ""},
		{"shop", "load_balancer/c", redirect(443), 403, "does not allow static port 443"},
		{"shop", "load_balancer/c", redirect(8443) + `, "node_pool": "gpu"`, 403, "only the node pools"},
		{"shop", "load_balancer/c", redirect(8443), 200, ""},
		{"operator", "load_balancer/c", redirect(443), 200, ""},

		{"operator", "address_pool/p", `"ranges": ["192.0.2.8/29"], "namespaces": ["shop"], "quota": 2`, 200, ""},
		{"operator", "address_pool/q", `"ranges": ["192.0.2.1-192.0.2.9"]`, 409, "overlap"},
		{"rival", "load_balancer/p", redirect(443) + `, "address_pool": "p"`, 403, "may not use"},
		{"shop", "load_balancer/p", redirect(22) + `, "address_pool": "p"`, 403, "does not allow port 22"},
		{"shop", "load_balancer/p", redirect(443) + `, "address_pool": "p", "address": "192.0.2.99"`, 409, "outside"},
		{"shop", "load_balancer/p", redirect(443) + `, "address_pool": "p", "address": "192.0.2.14"`, 200, ""},
		{"shop", "load_balancer/q", redirect(443) + `, "address_pool": "p", "address": "192.0.2.14"`, 409, "is used by"},
		{"shop", "load_balancer/q", redirect(443) + `, "address_pool": "p"`, 200, ""},
		{"shop", "load_balancer/r", redirect(443) + `, "address_pool": "p"`, 429, "quota of 2"},
		{"operator", "address_pool/p", `"ranges": ["192.0.2.9"]`, 409, "192.0.2.14"},
		{"operator", "address_pool/p", `"ranges": ["192.0.2.8/29"], "namespaces": ["rival"]`, 409, "uses the pool"},

		{"operator", "limits/shop", `"host_network": false, "domains": ["shop.example"]`, 200, ""},
		{"shop", "load_balancer/c", host("myshop.example"), 403, "only hosts in shop.example"},
		{"shop", "load_balancer/c", redirect(8444), 403, "use a tenant network"},
		{"operator", "ovn/default", ``, 200, ""},
		{"shop", "network/n", `"subnets": ["10.1.0.0/24"]`, 200, ""},
		{"shop", "load_balancer/c", redirect(22) + `, "network": "n"`, 200, ""},
		{"shop", "load_balancer/c", fixed + `, "network": "n"`, 200, ""},
		{"shop", "load_balancer/c", strings.Replace(fixed, "10.1.", "10.2.", 1) + `, "network": "n"`, 403, "cluster-write"},
	} {
		c.put(step.who, step.path, step.spec, step.status, step.want)
	}

	c.put("shop", "load_balancer/hidden", host("x.secret.shop.example"), 200, "")
	refusal := c.rest(c.tokens["rival"], "PUT", "/v1/resources/load_balancer/b", `{"namespace": "rival", "spec": {`+host("*.secret.shop.example")+`}}`)
	if refusal.contains(t, 409, "overlaps"); strings.Contains(refusal.body, "x.secret") || strings.Contains(refusal.body, "hidden") {
		t.Errorf("the refusal reveals another tenant's names: %s", refusal.body)
	}
}

func TestLoadBalancerCapabilities(t *testing.T) {
	c := newNetworkCluster(t)
	for name, capabilities := range map[string]string{"net": `"read", "network"`, "run": `"read", "network", "submit"`} {
		c.rest(c.tokens["operator"], "POST", "/v1/policies", `{"name": "`+name+`", "namespaces": [{"name": "shop", "capabilities": [`+capabilities+`]}]}`).want(t, 200)
	}
	put := func(policy, listener string) response {
		return c.rest(c.token(policy), "PUT", "/v1/resources/load_balancer/a",
			`{"namespace": "shop", "spec": {"listeners": [{"name": "l", "port": 8443, `+listener+`"routes": [{"service": "web"}]}]}}`)
	}
	put("net", "").contains(t, 403, "submit")
	put("run", `"tls": {"secrets": ["key"]},`).contains(t, 403, "secret-read")
	put("run", "").want(t, 200)
}

func TestOwnedJob(t *testing.T) {
	c := newNetworkCluster(t)
	post := func(path, body string) response { return c.rest(c.tokens["operator"], "POST", "/v1/"+path, body) }
	post("jobs", strings.Replace(jobJSON("mine", 1), `"name"`, `"owner": "load_balancer/www", "name"`, 1))
	if job := c.leader.store.View().Job("default", "mine"); job.GetOwner() != "" {
		t.Errorf("a user set the owner: %v", job)
	}
	c.update(func(tx *state.Tx) {
		for _, namespace := range []string{"default", "shop"} {
			job := jobspec.Canonicalize(&berthv1.Job{Name: "theirs", Namespace: namespace, Groups: []*berthv1.Group{{Name: "web", Tasks: []*berthv1.Task{{Name: "t", Driver: "mock"}}}}})
			job.Owner, job.Version = "load_balancer/www", 1
			tx.PutJob(job)
		}
	})
	const refused = "belongs to load_balancer"
	post("jobs", jobJSON("theirs", 2)).contains(t, 409, refused)
	post("jobs/theirs/scale", `{"count": 3}`).contains(t, 409, refused)
	post("jobs/theirs/revert", `{}`).contains(t, 409, refused)
	c.call("operator", "DELETE", "jobs/theirs?purge=true", 409, refused)
	c.call("operator", "DELETE", "namespaces/shop", 409, "berth delete -namespace shop load_balancer www")
	c.call("operator", "GET", "jobs/theirs/status", 200, "")
	c.call("operator", "GET", "jobs?owned=true", 200, `"owner":"load_balancer/www"`)
	if list := c.call("operator", "GET", "jobs", 200, ""); strings.Contains(list.body, "theirs") {
		t.Errorf("the default list has the job: %s", list.body)
	}
}
