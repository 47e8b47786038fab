package api

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/security/tenancy"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/ownership"
	"github.com/berthd/berth/server/internal/storage/lineage"
)

// succession is a cluster with the namespaces interns and shop.
type succession struct {
	*securedCluster
	admin string
}

func newSuccession(t *testing.T) succession {
	c := succession{securedCluster: newSecuredCluster(t)}
	c.update(func(tx *state.Tx) { tx.SetFeatureLevel(berthv1.FeatureLevel()) })
	c.admin = c.token("admin")
	c.must("PUT", "/v1/namespaces/interns", "{}")
	c.must("PUT", "/v1/namespaces/shop", "{}")
	return c
}

func (c succession) must(verb, path, body string) map[string]any {
	c.t.Helper()
	return c.rest(c.admin, verb, path, body).want(c.t, 200)
}

func (c succession) issue(name, bindings string) string {
	return c.must("POST", "/v1/tokens", fmt.Sprintf(`{"name":%q,"policies":[%s]}`, name, bindings))["secret"].(string)
}

// recreate replaces interns, and returns the remnants as sorted lines.
func (c succession) recreate(secret string) string {
	time.Sleep(time.Second)
	var lines []string
	for _, item := range c.rest(secret, "DELETE", "/v1/namespaces/interns", "").want(c.t, 200)["remnants"].([]any) {
		r := item.(map[string]any)
		lines = append(lines, fmt.Sprintf("%s %s: %s\n", r["kind"], r["name"], r["effect"]))
	}
	time.Sleep(time.Second)
	c.must("PUT", "/v1/namespaces/interns", "{}")
	slices.Sort(lines)
	return strings.Join(lines, "")
}

func TestSuccessorInheritsNoTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSuccession(t)
		const policy = `{"name":"team","namespaces":[{"name":"interns","capabilities":["read"]},{"name":"shop","capabilities":["read"]},{"name":"later","capabilities":["read"]}]}`
		c.must("POST", "/v1/policies", policy)
		only, both, custom := c.issue("only", `"operator:interns"`), c.issue("both", `"developer:interns","viewer:shop"`), c.issue("custom", `"team"`)
		prefix, all := c.issue("prefix", `"viewer:intern*"`), c.issue("all", `"viewer"`)
		ended := make(chan response, 1)
		go func() { ended <- c.rest(both, "GET", "/v1/events?namespace=interns", "") }()

		want := "policy team: now names interns.deleted, which matches no namespace\n" +
			"token both: lost its access to the namespace\ntoken custom: lost its access to the namespace\ntoken only: revoked\n" +
			"token prefix: keeps its access to intern*, which includes a new namespace of this name\n"
		if got := c.recreate(c.admin); got != want {
			t.Errorf("got\n%swant\n%s", got, want)
		}
		if stream := <-ended; !strings.Contains(stream.body, "reduced") {
			t.Errorf("the stream ended with %s", stream.body)
		}
		const jobs = "/v1/jobs?namespace="
		fresh := c.issue("fresh", `"team"`)
		c.rest(fresh, "GET", jobs+"interns", "").want(t, 403)
		c.must("POST", "/v1/policies", policy)
		c.must("PUT", "/v1/namespaces/later", "{}")
		c.rest(only, "GET", jobs+"interns", "").contains(t, 401, "namespace interns was deleted")
		for _, secret := range []string{both, custom} {
			c.rest(secret, "GET", jobs+"interns", "").contains(t, 403, "ended when that was deleted")
			c.rest(secret, "GET", jobs+"shop", "").want(t, 200)
		}
		c.rest(custom, "GET", jobs+"later", "").want(t, 200)
		for _, secret := range []string{fresh, prefix, all, c.issue("new", `"viewer:interns"`)} {
			c.rest(secret, "GET", jobs+"interns", "").want(t, 200)
		}
		c.rest(c.admin, "PUT", "/v1/namespaces/interns.deleted", "{}").contains(t, 400, "invalid namespace name")
	})
}

func TestRetiredNamesCollideWithNoNamespace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSuccession(t)
		const jobs = "/v1/jobs?namespace="
		c.must("PUT", "/v1/namespaces/interns--deleted", "{}")
		similar := c.issue("similar", `"viewer:interns--deleted"`)
		c.recreate(c.admin)
		c.rest(similar, "GET", jobs+"interns--deleted", "").want(t, 200)

		const policy = `{"name":"exported","namespaces":[{"name":%q,"capabilities":["read"]}]}`
		c.rest(c.admin, "POST", "/v1/policies", fmt.Sprintf(policy, "intern*.deleted")).contains(t, 400, "invalid namespace pattern")
		c.must("POST", "/v1/policies", fmt.Sprintf(policy, tenancy.Retired("interns")))
		exported := c.issue("exported", `"exported"`)
		for _, namespace := range []string{"interns", "interns--deleted"} {
			c.rest(exported, "GET", jobs+namespace, "").want(t, 403)
		}
	})
}

func TestSuccessorInheritsNoOIDCGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSuccession(t)
		groups := ownership.Groups{"old": {"operator:interns"}, "shop": {"viewer:shop"}}
		c.leader.api.auth.OIDC = &OIDCConfig{Groups: groups}
		if got := c.recreate(c.admin); got != "oidc_group old: lost its roles in the namespace\n" {
			t.Errorf("got %s", got)
		}
		groups["new"] = []string{"viewer:interns"}
		login := func(want string, memberOf ...string) {
			t.Helper()
			if bindings, lost, err := groups.Bindings(c.leader.store.View(), memberOf); fmt.Sprint(bindings, lost) != want || err != nil {
				t.Errorf("%s: got %v %v, %v, want %s", memberOf, bindings, lost, err, want)
			}
		}
		_, _, err := groups.Bindings(c.leader.store.View(), []string{"old"})
		wantRefusal(t, err, problem.Denied, "lost its roles")
		login("[viewer:shop] [interns]", "old", "shop")
		login("[viewer:interns] []", "old", "new")
		c.rest(c.admin, "POST", "/v1/auth/allow-group", `{"name":"interns","group":"shop"}`).contains(t, 404, "has lost no roles")
		c.must("POST", "/v1/auth/allow-group", `{"name":"interns","group":"old"}`)
		login("[operator:interns] []", "old")
	})
}

func TestPolicyReadmitsNoOIDCGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSuccession(t)
		const policy = `{"name":"team","namespaces":[{"name":"interns","capabilities":["secret-read"]},{"name":"shop","capabilities":["read"]}]}`
		c.must("POST", "/v1/policies", policy)
		groups := ownership.Groups{"old": {"team"}, "shop": {"team:shop"}}
		c.leader.api.auth.OIDC = &OIDCConfig{Groups: groups}
		if got := c.recreate(c.admin); !strings.HasPrefix(got, "oidc_group old: lost its roles in the namespace\npolicy team") {
			t.Errorf("got %s", got)
		}
		groups["new"], groups["viewers"] = []string{"team"}, []string{"viewer:interns"}
		login := func(want string, memberOf ...string) {
			t.Helper()
			if bindings, lost, err := groups.Bindings(c.leader.store.View(), memberOf); fmt.Sprint(bindings, lost) != want || err != nil {
				t.Errorf("%s: got %v %v, %v, want %s", memberOf, bindings, lost, err, want)
			}
		}
		login("[team] [interns]", "old")
		c.must("POST", "/v1/policies", policy)
		login("[team] [interns]", "old")
		login("[team] []", "new")
		login("[team] []", "old", "new")
		login("[team viewer:interns] [interns]", "old", "viewers")
		c.must("POST", "/v1/auth/allow-group", `{"name":"interns","group":"old"}`)
		login("[team] []", "old")
	})
}

func TestSuccessorInheritsNoRecycledDisks(t *testing.T) {
	for _, oldAgent := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c, old, own := newSuccession(t), fullID("dddd0001"), fullID("dddd0002")
			var disks []*berthv1.RetainedDisk
			retain := func(id string) {
				c.update(func(tx *state.Tx) {
					if oldAgent {
						disks = append(disks, &berthv1.RetainedDisk{Id: id, Namespace: "interns", Job: "db", Group: "g", CreateTime: timestamppb.Now()})
					} else {
						tx.PutVolume(instanceVolume("interns", id))
					}
					tx.PutNode(&berthv1.Node{Id: "node-1", Name: "n1", Status: berthv1.Node_down, RetainedDisks: disks})
				})
			}
			retain(old)
			if got := c.recreate(c.admin); !strings.HasPrefix(got, "disk db.g[0]: kept on node n1") {
				t.Errorf("old agent %t: got %s", oldAgent, got)
			}
			retain(own)
			for _, tenant := range []string{c.token("operator:interns"), c.token("operator:interns*")} {
				if list := c.rest(tenant, "GET", "/v1/recycle?namespace=interns", "").body; strings.Contains(list, old) || !strings.Contains(list, own) {
					t.Errorf("old agent %t: the tenant lists %s", oldAgent, list)
				}
				c.rest(tenant, "DELETE", "/v1/recycle/"+old, "").want(t, 404)
				c.rest(tenant, "POST", "/v1/recycle/"+old+"/restore", "{}").want(t, 404)
			}
			c.rest(c.admin, "GET", "/v1/recycle?namespace=interns", "").contains(t, 200, old)
			remedy := map[bool]string{false: "berth recycle restore -to ALLOC", true: "upgrade that agent"}[oldAgent]
			c.rest(c.admin, "POST", "/v1/recycle/"+old+"/restore", "{}").contains(t, 409, remedy)

			view := c.leader.store.View()
			all := lineage.Retained(view)
			d := all[slices.IndexFunc(all, func(d *berthv1.RetainedDisk) bool { return d.GetId() == old })]
			if !lineage.Restorable(d, "interns") || lineage.Restorable(d, "shop") {
				t.Errorf("only the successor may receive %v", d)
			}
			if oldAgent {
				return
			}
			if d.GetReason() != "namespace interns was deleted" || time.Until(d.GetExpireTime().AsTime()) < berthv1.DefaultDiskRetention-time.Minute {
				t.Errorf("the disks of the deleted namespace are %v", d)
			}
			if got := lineage.OwnVolumes(view, &berthv1.Job{Namespace: "interns", Name: "db"}); len(got) != 1 || got[0].GetState().GetId() != own {
				t.Errorf("discarding the job would delete %v", got)
			}
		})
	}
}

func TestSuccessorInheritsNoVolumeOfAReturningNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSuccession(t)
		c.recreate(c.admin)
		c.write(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_NodeRegistered{NodeRegistered: &berthv1.NodeRegistered{Node: &berthv1.Node{
				Id: "node-1", Name: "n1", Hardware: &berthv1.Hardware{Cells: []*berthv1.Cell{{Cores: []string{"0"}, MemoryMib: 1024}}},
				Volumes: []*berthv1.Volume{{Namespace: "interns", Name: "data", Type: "named"}, {Namespace: "shop", Name: "data", Type: "named"}},
			}}}
		})
		wantStatus := func(namespace string, want berthv1.Volume_Status) {
			t.Helper()
			if got := c.leader.store.View().Node("node-1").Volume(namespace, "data"); got == nil || got.GetStatus() != want {
				t.Errorf("%s: got %v, want %s", namespace, got, want)
			}
		}
		wantStatus("shop", berthv1.Volume_ready)
		wantStatus("interns", berthv1.Volume_conflict)
		const create, adopt = `{"namespace":"interns","name":"data"}`, `{"namespace":"interns","name":"data","adopt":"data","spec":{}}`
		tenant := c.token("operator:interns")
		c.rest(c.admin, "POST", "/v1/volumes", create).contains(t, 409, "already exists")
		c.rest(tenant, "POST", "/v1/volumes", adopt).want(t, 403)
		c.rest(tenant, "DELETE", "/v1/volumes/data?namespace=interns", "").want(t, 403)
		c.rest(c.admin, "GET", "/v1/volumes/data?namespace=interns", "").contains(t, 200, "data without a record")
	})
}

func TestSuccessorSeesNoEarlierEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSuccession(t)
		start := c.leader.store.Revision()
		write := func(name string) {
			c.update(func(tx *state.Tx) { tx.PutJob(&berthv1.Job{Namespace: "interns", Name: name, Version: 1}) })
			c.update(func(tx *state.Tx) { tx.DeleteJob("interns", name) })
		}
		write("earlier")
		c.recreate(c.admin)
		write("current")
		for binding, seesEarlier := range map[string]bool{"viewer:interns": false, "viewer": true} {
			// The stream ends when the token expires.
			events := c.rest(c.token(binding), "GET", "/v1/events?namespace=interns&index="+itoa(start), "").body
			if strings.Contains(events, "earlier") != seesEarlier || !strings.Contains(events, "current") {
				t.Errorf("%s: wrong events: %.2000s", binding, events)
			}
		}
	})
}
