package api

import (
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/security/acl"
)

// corePermissions has the rules of the core's RPCs and of the hand-written HTTP routes. Features declare their own.
// Jobs need further capabilities depending on their content; see acl.GroupNeeds.
var corePermissions = permit.Join(workloadRules, fleetRules, securityRules, peerRules, routeRules)

// routeRules covers the hand-written HTTP routes.
var routeRules = permit.Rules{
	"GET /v1/metrics":             permit.InCluster(acl.ClusterRead).OrScraper(),
	"GET /v1/openapi.json":        permit.Public(),
	"GET /v1/prometheus/agents":   permit.InCluster(acl.ClusterRead).OrScraper(),
	"GET /v1/prometheus/services": permit.Authenticated().OrScraper(), // lists only the namespaces that the caller may read
	"GET " + jwksPath:             permit.Public(),
	"GET " + discoveryPath:        permit.Public(),

	// These routes call an RPC, whose rule applies too. WebSockets are checked before the upgrade.
	"GET /v1/allocs/{alloc_id}/exec":     permit.InCluster(acl.Exec),
	"GET /v1/allocs/{alloc_id}/attach":   permit.InCluster(acl.Console),
	"GET /v1/machines/{machine}/console": permit.InCluster(acl.Admin),
	"GET /v1/allocs/{alloc_id}/logs":     permit.Public(),
	"GET /v1/allocs/{alloc_id}/read":     permit.Public(),
	"GET /v1/allocs/{alloc_id}/export":   permit.Public(),
	"GET /v1/operator/snapshot":          permit.Public(),
	"PUT /v1/operator/snapshot":          permit.Public(),
	"PUT /v1/images/{name}":              permit.Public(),
}
