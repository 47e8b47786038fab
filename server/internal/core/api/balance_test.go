package api

import (
	"fmt"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/security/acl"
)

func TestRebalancePolicyAccess(t *testing.T) {
	c := newSecuredCluster(t)
	c.addNamespaces("shop")
	const list = "/v1/resources/rebalance_policy"
	put := func(who, name, spec string) response {
		return c.rest(c.token(who), "PUT", list+"/"+name, `{"spec": {`+spec+`}}`)
	}
	start := c.leader.store.Revision()
	put("operator", "gpu", `"goals": ["waiting"], "pool": "gpu"`).contains(t, 200, `"max_moves":100`)
	c.rest(c.token("viewer"), "GET", list+"/gpu", "").contains(t, 200, "waiting")

	// The status names the jobs of every namespace.
	c.rest(c.token("developer:shop"), "GET", list+"/gpu", "").contains(t, 403, "read")
	c.rest(c.token("developer:shop"), "GET", list, "").contains(t, 403, "read")
	changes, _ := c.leader.store.Changes(start, 100)
	for _, change := range changes {
		if eventOf(change).GetResource() != nil && visibleChange(acl.Compile([]string{"developer:shop"}, nil), change) {
			t.Error("a tenant receives the event")
		}
	}

	for spec, want := range map[string]string{
		`"goals": ["load"]`:                                    "already rebalances",
		`"goals": ["load"], "pool": "gpu"`:                     "already rebalances",
		`"pool": "a"`:                                          "goals",
		`"goals": ["speed"]`:                                   "unknown goal",
		`"goals": ["load"], "cpu_percent": 15`:                 "margin",
		`"goals": ["waiting"], "memory_percent": 90`:           "only to the goal load",
		`"goals": ["load"], "period": "60s"`:                   "exceeds the period",
		`"goals": ["load"], "max_moves": 1001`:                 "max_moves",
		`"goals": ["load"], "pool": "a", "exclude": ["Shop/"]`: "exclude",
	} {
		put("admin", "other", spec).contains(t, 400, want)
	}
	put("admin", "other", `"goals": ["load"], "pool": "default"`).contains(t, 200, "load")
}

func TestRecurringReservations(t *testing.T) {
	c, m := fleetForReservations(t)
	c.write(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: berthv1.FeatureLevel()}}
	})
	create := func(name, begin, end, nodes, count string) response {
		return m.call(t, "POST", "/v1/reservations", fmt.Sprintf(
			`{"reservation": {"name": %q, "namespaces": ["default"], "node_ids": [%s], "schedule": {"begin": %q, "end": %q, "time_zone": "Asia/Tokyo"}}, "count": %s}`, name, nodes, begin, end, count))
	}
	create("day", "0 8 * * *", "0 20 * * *", `"n1"`, "0").contains(t, 200, `T23:00:00Z`)
	create("night", "0 20 * * *", "0 8 * * *", `"n1"`, "0").want(t, 200)
	create("new-year", "0 9 1 1 *", "0 10 1 1 *", `"n1"`, "0").contains(t, 409, `is reserved by "day"`)
	create("new-year", "0 9 1 1 *", "0 10 1 1 *", "", "3").contains(t, 429, "only 2")
	create("bad", "0 25 * * *", "0 10 * * *", `"n2"`, "0").contains(t, 400, "schedule.begin")
	m.call(t, "POST", "/v1/reservations", `{"reservation": {"name": "always", "namespaces": ["default"], "node_ids": ["n1"]}}`).want(t, 409)
}
