package api

import (
	"strings"

	"github.com/berthd/berth/internal/security/identity"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/security/keyring"
)

// isJWT distinguishes a workload identity from an API token.
func isJWT(secret string) bool { return strings.HasPrefix(secret, "eyJ") }

// authenticateScraper verifies a workload identity. Its permissions apply only to this call, whose
// rule admits scrapers.
func (c *call) authenticateScraper(token string) error {
	alloc, scope, err := keyring.VerifyScraper(c.api.store.View(), token)
	if err != nil {
		return err
	}
	role := "viewer"
	if scope != berthv1.ScrapeAll {
		role += ":" + alloc.GetNamespace()
	}
	c.principal = identity.Principal{Kind: identity.Workload, ID: alloc.GetId(), Name: alloc.GetJob(), Namespace: alloc.GetNamespace()}
	c.permissions = acl.Compile([]string{role}, nil)
	return nil
}

// authorizeScrapers requires the caller to hold what the group's identities would be allowed to read.
func (c *call) authorizeScrapers(group *berthv1.Group) error {
	for _, task := range group.GetTasks() {
		scope := task.GetIdentity().GetScrape()
		if scope == "" {
			continue
		}
		field := "job.groups[" + group.GetName() + "].tasks[" + task.GetName() + "].identity.scrape"
		if missing := c.permissions.Missing(acl.ClusterRead); missing != 0 {
			return c.Denied(field, missing, "")
		}
		if scope == berthv1.ScrapeAll && !c.permissions.Allows(acl.Read, rpc.AnyNamespace) {
			return c.Denied(field, acl.Read, " in every namespace")
		}
	}
	return nil
}
