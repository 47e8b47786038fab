package api

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// projectCluster has no projects yet. Its caller "operator" has that role.
type projectCluster struct{ vmCluster }

func newProjectCluster(t *testing.T) projectCluster {
	c := newSecuredCluster(t)
	c.update(func(tx *state.Tx) { tx.SetFeatureLevel(berthv1.FeatureLevel()) })
	c.addVMHost()
	return projectCluster{vmCluster{networkCluster{c, t, map[string]string{"operator": c.token("operator"), "admin": c.token("admin")}}}}
}

// loginOf returns the secret of a new login of a user.
func (c *securedCluster) loginOf(userID string) string {
	token, secret, err := identity.NewToken("login", nil, time.Hour)
	noError(c.t, err)
	token.UserId, token.Login = userID, true
	c.update(func(tx *state.Tx) { tx.PutToken(token) })
	return secret
}

func (c projectCluster) send(who, path, fields string, status int, want string) response {
	c.t.Helper()
	r := c.rest(c.tokens[who], "POST", "/v1/"+path, "{"+fields+"}")
	r.contains(c.t, status, want)
	return r
}

// createShop creates the project shop, and returns the outcome of each part. Its owner alice is the caller "shop".
func (c projectCluster) createShop(fields string) (string, *berthv1.CreateProjectResponse) {
	c.t.Helper()
	resp := &berthv1.CreateProjectResponse{}
	noError(c.t, protojson.Unmarshal([]byte(c.send("operator", "projects", `"name": "shop", "owner": "Alice"`+fields, 200, "").body), resp))
	var outcomes []string
	for _, p := range resp.GetParts() {
		outcomes = append(outcomes, p.GetName()+" "+p.GetOutcome())
	}
	if c.tokens["shop"] == "" {
		c.tokens["shop"] = c.loginOf(resp.GetOwner().GetMember().GetId())
	}
	return strings.Join(outcomes, ", "), resp
}

func (c projectCluster) addBackupTarget() {
	c.t.Helper()
	c.send("operator", "variables", `"variable": {"name": "backups", "items": {"password": "secret"}}`, 200, "")
	c.put("operator", "backup_target/default", `"location": "/mnt/backups", "credentials": "default/backups"`, 200, "")
}

func newFullProject(t *testing.T) projectCluster {
	c := newProjectCluster(t)
	c.put("operator", "ovn/default", ``, 200, "")
	c.put("operator", "external_network/public", publicNetwork, 200, "")
	c.addBackupTarget()
	c.createShop("")
	return c
}

func (c projectCluster) submit(who, name, group string, status int, want string) *berthv1.Job {
	c.t.Helper()
	c.send(who, "jobs", fmt.Sprintf(`"job": {"name": %q, "namespace": "shop", "groups": [{"name": "g", %s "tasks": [{"name": "t", "driver": "exec", "config": {"command": "true"}}]}]}`,
		name, group), status, want)
	return c.view().Job("shop", name)
}

func TestCreateProjectConverges(t *testing.T) {
	c := newProjectCluster(t)
	step := func(fields, want string) *berthv1.CreateProjectResponse {
		t.Helper()
		got, resp := c.createShop(fields)
		if got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
		return resp
	}
	first := step(`, "quota": {"cpu_milli": 64000}`, "quota created, network skipped, limits created, backup skipped")
	if q := first.GetNamespace().GetQuota(); !first.GetCreated() || q.GetCpuMilli() != 64000 || q.GetMemoryMib() != 64<<10 || !strings.HasPrefix(first.GetOwner().GetInvitation().GetUrl(), "https://") {
		t.Errorf("got %v", first)
	}
	c.call("shop", "GET", "resources/limits/shop", 200, `"enforce_disk":true`)
	before := c.leader.store.Revision()
	if again := step("", "quota unchanged, network skipped, limits unchanged, backup skipped"); again.GetOwner().GetInvitation() != nil || c.leader.store.Revision() != before {
		t.Errorf("a repeat wrote %d entries, and returned %v", c.leader.store.Revision()-before, again.GetOwner())
	}

	// A job on the nodes' network keeps working when the project gets its own.
	c.submit("operator", "old", `"network": {"mode": "host"},`, 200, "")
	c.put("operator", "ovn/default", ``, 200, "")
	step("", "quota unchanged, network created, gateway skipped, security_group created, limits unchanged, backup skipped")
	c.submit("shop", "old", "", 200, "stays outside the default network")
	c.call("shop", "DELETE", "jobs/old?namespace=shop&purge=true", 200, "")
	c.put("operator", "external_network/public", publicNetwork, 200, "")
	c.addBackupTarget()
	c.put("shop", "security_group/default", `"ingress": [{"ports": ["22/tcp"]}]`, 200, "")
	step(`, "quota": {"memory_mib": 1024}`, "quota changed, network changed, gateway created, security_group unchanged, limits changed, backup unchanged")
	step("", "quota unchanged, network unchanged, gateway unchanged, security_group unchanged, limits unchanged, backup unchanged")
	c.call("shop", "GET", "resources/security_group/default?namespace=shop", 200, "22/tcp")
	c.call("shop", "GET", "namespaces/shop/usage", 200, `"cpu_milli":"64000"`)

	c.send("operator", "projects", `"name": "shop", "owner": "bob"`, 409, "has another owner")
	c.send("operator", "projects", `"name": "default", "owner": "bob"`, 409, "not created as a project")
	c.send("operator", "projects", `"name": "Lab"`, 400, "invalid namespace name")
	c.send("operator", "projects", `"name": "lab", "template": "none"`, 404, "not found")
	c.send("operator", "projects", `"name": "lab", "owner": "no one"`, 400, "")
	c.put("operator", "project_template/bad", `"backup": {"schedule": "often"}`, 400, "invalid schedule")
	c.put("operator", "project_template/bad", `"security_group": {"ingress": [{"from": []}]}`, 400, "would allow all")
	c.put("operator", "project_template/clash", `"network": {"subnets": ["203.0.113.0/25"]}`, 200, "")
	c.send("operator", "projects", `"name": "lab", "owner": "bob", "template": "clash"`, 409, "network is refused")
	if c.view().Namespace("lab") != nil || c.view().UserNamed("bob") != nil {
		t.Error("a refused request left a namespace or a user")
	}
	c.put("operator", "project_template/default", `"omit": ["network", "backup"], "quota": {"allocs": 3}`, 200, "")
	c.send("operator", "projects", `"name": "lab"`, 200, "the template omits it, so workloads are on the nodes' bridges")
	if q := c.view().Namespace("lab").GetQuota(); q.GetAllocs() != 3 {
		t.Errorf("got the quota %v", q)
	}
}

func TestProjectMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFullProject(t)
		const members, jobs = "namespaces/shop/members", "jobs?namespace=shop"
		remove := func(who, kind, id string, status int, want string) {
			t.Helper()
			c.call(who, "DELETE", members+"?kind="+kind+"&member_id="+id, status, want)
		}
		c.call("shop", "GET", "auth/caller", 200, `"projects":["shop"]`)
		c.send("shop", members, `"user": "bob", "role": "owner"`, 404, "-invite")
		c.send("shop", members, `"user": "bob", "role": "admin", "invite": true`, 400, "unknown role")
		c.send("shop", members, `"user": "bob", "role": "owner", "invite": true`, 200, "berthinvite_")
		c.send("shop", members, `"user": "bob", "role": "owner", "invite": true`, 200, "berthinvite_")
		alice, bob := c.view().UserNamed("alice").GetId(), c.view().UserNamed("bob").GetId()
		c.send("admin", "users/bob/reset", "", 200, "")
		c.tokens["bob"] = c.loginOf(bob)
		c.tokens["ci"] = c.send("bob", "namespaces/shop/service-accounts", `"name": "ci"`, 200, "").want(t, 200)["secret"].(string)
		c.send("bob", "namespaces/shop/service-accounts", `"name": "ci"`, 409, "already exists")
		c.send("bob", "namespaces/shop/service-accounts", `"name": "boss", "role": "owner"`, 400, "cannot have the role")

		// A client that knows no members rewrites the namespace, and another one tries to set them.
		for _, body := range []string{`{"description": "old"}`, `{"members": [{"kind": "group", "id": "all", "role": "owner"}], "template": "x"}`} {
			c.rest(c.tokens["operator"], "PUT", "/v1/namespaces/shop", body).want(t, 200)
			if ns := c.view().Namespace("shop"); len(ns.GetMembers()) != 3 || ns.GetTemplate() != "default" {
				t.Errorf("after %s: %v", body, ns)
			}
		}

		// Members see what they need of the cluster, and nothing else.
		for path, status := range map[string]int{"images": 200, "vm-sizes": 200, "storage-pools": 200, "resources/external_network": 200, "nodes": 403, "fleet": 403, "metrics": 403} {
			c.call("ci", "GET", path, status, "")
		}
		if pools := c.call("ci", "GET", "storage-pools", 200, `"local"`).body; strings.Contains(pools, "h1") {
			t.Errorf("the pools name a node: %s", pools)
		}

		// A removal ends a blocking query.
		ended := make(chan response)
		go func() { ended <- c.rest(c.tokens["bob"], "GET", "/v1/"+jobs+"&index=99999&wait=600s", "") }()
		synctest.Wait()
		remove("shop", "user", bob, 200, `created the service account "ci"`)
		(<-ended).contains(t, 403, "reduced")
		c.call("bob", "GET", jobs, 403, "")
		c.call("ci", "GET", jobs, 200, "")

		c.send("admin", "users/bob/update", `"groups": {"values": ["auditors"]}, "confirm": true`, 200, "")
		c.send("shop", members, `"group": "auditors", "role": "viewer"`, 200, "")
		c.call("bob", "GET", jobs, 200, "")
		c.submit("bob", "web", "", 403, "submit")

		replaced := c.send("shop", "namespaces/shop/service-accounts", `"name": "ci", "replace": true`, 200, "").want(t, 200)["secret"].(string)
		c.call("ci", "GET", jobs, 401, "")
		c.tokens["ci"] = replaced
		c.submit("ci", "web", "", 200, "")

		remove("shop", "user", alice, 409, "would have no owner")
		c.send("shop", members, `"user": "alice", "role": "viewer"`, 409, "would have no owner")
		c.send("shop", members, `"user": "bob", "role": "viewer"`, 200, "")
		c.call("admin", "DELETE", "users/bob", 200, "")
		if got := c.call("shop", "GET", members, 200, `"added_by":"alice"`).body; strings.Contains(got, bob) {
			t.Errorf("a deleted user is still a member: %s", got)
		}
		remove("operator", "user", alice, 200, "")
	})
}

func TestWorkloadsGetProjectDefaults(t *testing.T) {
	c := newFullProject(t)
	joined := &berthv1.NetworkAttach{Network: "default", SecurityGroups: []string{"default"}}
	check := func(job *berthv1.Job) *berthv1.Group {
		t.Helper()
		g := job.GetGroups()[0]
		if !proto.Equal(g.Attachment("default"), joined) || g.NetworkMode() != berthv1.NetworkTenant {
			t.Errorf("%s is on %v", job.GetName(), g.GetNetwork())
		}
		return g
	}
	const ports = `"network": {"ports": [{"name": "a", "static": 8080}, {"name": "b"}]}, "volumes": [{"name": "data", "per_instance": {"size_mib": 16}}], "stateful": {},`
	g := check(c.submit("shop", "web", ports, 200, "not published on the node"))
	if p := g.GetNetwork().GetPorts(); p[0].GetTo() != 8080 || p[1].GetTo() != 20000 || g.GetVolumes()[0].GetPerInstance().GetBackup() != nil {
		t.Errorf("got %v", g)
	}
	c.submit("shop", "web", ports, 200, `"unchanged":true`)
	c.submit("shop", "host", `"network": {"mode": "host"},`, 403, "does not allow the network mode")
	c.submit("shop", "local", `"network": {"ports": [{"name": "a", "host_address": "127.0.0.1"}]},`, 400, "joins the default network")
	c.submit("shop", "bridged", `"network": {"mode": "bridge"},`, 403, "outside its network")
	c.put("operator", "limits/shop", `"network_modes": ["bridge"]`, 200, "")
	if g := c.submit("shop", "bridged", `"network": {"mode": "bridge"},`, 200, "").GetGroups()[0]; g.NetworkMode() != berthv1.NetworkBridge || !g.GetEnforceEgress() {
		t.Errorf("got %v", g.GetNetwork())
	}
	c.runVMJob("guest", 1)
	for _, job := range []*berthv1.Job{c.view().Job("shop", "guest"), c.create("db", debianVM)} {
		if g := check(job); g.GetBackup() != nil {
			t.Errorf("%s has a copy of the backup policy: %v", job.GetName(), g.GetBackup())
		}
		c.call("shop", "GET", "vms/"+job.GetName()+"?namespace=shop", 200, "0 2 * * *")
	}
	c.edit("db", `"backup": {"target": "default"}`, 200, "")
	c.until("the opt-out", func() bool { return c.view().Job("shop", "db").GetGroups()[0].GetBackup() != nil })
	c.call("shop", "GET", "vms/db?namespace=shop", 200, `"backup_origin":"own"`)
	c.send("shop", "volumes", `"namespace": "shop", "name": "data", "spec": {"size_mib": 16}, "dry_run": true`, 200, "0 2 * * *")
}

func TestDeleteProject(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFullProject(t)
		c.tokens["ci"] = c.send("shop", "namespaces/shop/service-accounts", `"name": "ci"`, 200, "").want(t, 200)["secret"].(string)
		c.tokens["personal"] = c.send("shop", "tokens", `"name": "laptop", "policies": ["developer:shop"]`, 200, "").want(t, 200)["secret"].(string)
		c.send("shop", "variables", `"variable": {"namespace": "shop", "name": "key", "items": {"a": "b"}}`, 200, "")
		c.call("shop", "DELETE", "namespaces/shop", 403, "cluster-write")
		before := c.view()
		c.call("operator", "DELETE", "namespaces/shop", 409, "still has variables")
		if parts := securitykind.ProjectParts(c.view(), before.Namespace("shop")); len(parts) != 3 || !slices.Equal(parts, securitykind.ProjectParts(before, before.Namespace("shop"))) {
			t.Errorf("a refused deletion changed the project: %v", parts)
		}
		c.call("shop", "DELETE", "variables/key?namespace=shop", 200, "")

		// The controllers of the network are slow at first.
		c.call("operator", "DELETE", "namespaces/shop", 409, "still being deleted")
		deleted := make(chan response)
		go func() { deleted <- c.rest(c.tokens["admin"], "DELETE", "/v1/namespaces/shop", "") }()
		synctest.Wait()
		for _, r := range securitykind.ProjectParts(c.view(), before.Namespace("shop")) {
			c.write(func(e *berthv1.LogEntry) {
				e.Fact = &berthv1.LogEntry_ResourceChanged{ResourceChanged: &berthv1.ResourceChanged{Ref: r.Ref(), Change: &berthv1.ResourceChanged_Finalized{Finalized: r.GetKind()}}}
			})
		}
		(<-deleted).contains(t, 200, "shop/ci")

		c.send("operator", "projects", `"name": "shop", "owner": "bob"`, 200, `"created":true`)
		for who, status := range map[string]int{"shop": 403, "ci": 401, "personal": 401} {
			c.call(who, "GET", "jobs?namespace=shop", status, "")
		}
		if ns := c.view().Namespace("shop"); len(ns.GetMembers()) != 1 || ns.GetId() == before.Namespace("shop").GetId() {
			t.Errorf("got %v", ns)
		}
	})
}

func TestAuthors(t *testing.T) {
	c := newFullProject(t)
	check := func(object interface {
		GetCreatedBy() *berthv1.Author
		GetModifiedBy() *berthv1.Author
	}, want string,
	) {
		t.Helper()
		if got := object.GetCreatedBy().GetName() + " " + object.GetModifiedBy().GetName(); got != want {
			t.Errorf("got the authors %q, want %q", got, want)
		}
	}
	job := c.submit("shop", "web", "", 200, "")
	if check(job, "alice alice"); job.GetCreatedBy().GetId() != "user:"+c.view().UserNamed("alice").GetId() {
		t.Errorf("got %v", job.GetCreatedBy())
	}
	c.tokens["ci"] = c.send("shop", "namespaces/shop/service-accounts", `"name": "ci"`, 200, "").want(t, 200)["secret"].(string)
	check(c.submit("ci", "web", "", 200, `"unchanged":true`), "alice alice")
	forged := proto.CloneOf(job)
	forged.Meta, forged.CreatedBy, forged.ModifiedBy = map[string]string{"a": "b"}, &berthv1.Author{Name: "x"}, &berthv1.Author{Name: "x"}
	c.send("ci", "jobs", `"job": `+protojson.Format(forged), 200, "")
	check(c.view().Job("shop", "web"), "alice shop/ci")
	c.call("operator", "DELETE", "jobs/web?namespace=shop", 200, "")
	check(c.view().Job("shop", "web"), "alice operator")

	group := networkkind.SecurityGroup.Ref("shop", "default")
	c.put("shop", "security_group/default", `"ingress": [{"from": ["network:default"]}]`, 200, `"unchanged":true`)
	check(c.view().Resource(group), "operator operator")
	c.put("shop", "security_group/default", ``, 200, "")
	check(c.view().Resource(group), "operator alice")
	check(c.create("db", debianVM), "alice alice")
}
