package api

import "github.com/berthd/berth/server/internal/security/acl"

// permissions maps every RPC and hand-written HTTP route to its rule. Anything missing is denied.
// Jobs need further capabilities depending on their content; see acl.GroupNeeds.
var permissions = joinRules(workloadRules, storageRules, networkRules, fleetRules, securityRules, peerRules, routeRules)

// joinRules panics if a method has two rules.
func joinRules(tables ...map[string]rule) map[string]rule {
	all := map[string]rule{}
	for _, table := range tables {
		for method, r := range table {
			if _, taken := all[method]; taken {
				panic("api: " + method + " has two rules")
			}
			all[method] = r
		}
	}
	return all
}

// routeRules covers the hand-written HTTP routes.
var routeRules = map[string]rule{
	"GET /v1/metrics":             inCluster(acl.ClusterRead).orScraper(),
	"GET /v1/openapi.json":        public(),
	"GET /v1/prometheus/agents":   inCluster(acl.ClusterRead).orScraper(),
	"GET /v1/prometheus/services": authenticated().orScraper(), // lists only the namespaces that the caller may read
	"GET " + jwksPath:             public(),
	"GET " + discoveryPath:        public(),

	// These routes call an RPC, whose rule applies too. WebSockets are checked before the upgrade.
	"GET /v1/allocs/{alloc_id}/exec":     inCluster(acl.Exec),
	"GET /v1/allocs/{alloc_id}/attach":   inCluster(acl.Console),
	"GET /v1/machines/{machine}/console": inCluster(acl.Admin),
	"GET /v1/allocs/{alloc_id}/logs":     public(),
	"GET /v1/allocs/{alloc_id}/read":     public(),
	"GET /v1/allocs/{alloc_id}/export":   public(),
	"GET /v1/operator/snapshot":          public(),
	"PUT /v1/operator/snapshot":          public(),
	"PUT /v1/images/{name}":              public(),
}
