package api

import (
	"fmt"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/network/networkkind"
)

func TestSeveralResources(t *testing.T) {
	c := newNetworkCluster(t)
	c.put("operator", "ovn/default", ``, 200, "")
	for i, name := range []string{"a", "b"} {
		c.put("shop", "network/"+name, fmt.Sprintf(`"subnets": ["10.%d.0.0/24"]`, i), 200, "")
		c.put("shop", "router/"+name, `"networks": ["`+name+`"]`, 200, "")
	}
	router := func(name, networks string) string {
		return fmt.Sprintf(`{"kind": "router", "namespace": "shop", "name": %q, "spec": {"networks": [%s]}}`, name, networks)
	}
	post := func(who, path, more string, sets ...string) response {
		return c.rest(c.tokens[who], "POST", "/v1/resource-"+path, `{"sets": [`+strings.Join(sets, ",")+`]`+more+`}`)
	}
	swap := []string{router("a", `"b"`), router("b", `"a"`)}

	post("shop", "plans", "", router("a", `"a", "b"`), router("b", ``)).contains(t, 200, `"steps":[{"sets":[1]`)
	post("shop", "plans", "", swap...).contains(t, 200, `"sets":[0,1]`)
	post("rival", "plans", "", swap...).contains(t, 403, "network")
	post("rival", "changes", "", swap...).contains(t, 403, "network")
	post("rival", "changes", `, "deletions": [{"kind": "router", "namespace": "shop", "name": "a"}]`).contains(t, 403, "network")
	post("shop", "changes", "", swap[0], swap[0]).contains(t, 400, "twice")
	post("shop", "changes", "", swap[0], router("b", `"a", "b"`)).contains(t, 409, "already on router")

	c.audited()
	post("shop", "changes", "", swap...).contains(t, 200, "")
	if records := c.audited(); len(records) != 1 || records[0].Target["resource.1"] != "router/shop/b" {
		t.Errorf("audit records: %+v", records)
	}
	for _, m := range c.members {
		if got := networkkind.Router.Spec(m.store.View().Resource(networkkind.Router.Ref("shop", "a"))).GetNetworks(); fmt.Sprint(got) != "[b]" {
			t.Errorf("%s: router a has %v", m.id, got)
		}
	}

	// A plan cannot assume the deletion of another tenant's resource.
	const obsolete = `, "obsolete": [{"kind": "load_balancer", "namespace": "rival", "name": "www"}]`
	host := listenerOn(8080, `"service": "web", "host": "www.example.com"`)
	c.put("rival", "load_balancer/www", host, 200, "")
	taken := `{"kind": "load_balancer", "namespace": "shop", "name": "www", "spec": {` + host + `}}`
	post("shop", "plans", obsolete, taken).contains(t, 200, "overlaps a host of another namespace")
	post("operator", "plans", obsolete, taken).contains(t, 200, `"deletions":[0]`)
}
