package apply_test

import (
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/internal/core/apply"
	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server"
)

// as returns the cluster as a token sees it from the namespace "shop".
func (c *cluster) as(token string) *cluster {
	other, err := client.New(client.Config{Address: c.address, Token: token, Namespace: "shop"})
	c.must(err)
	c.Cleanup(func() { _ = other.Close() })
	return &cluster{T: c.T, Cluster: apply.New(other), api: other, ovn: c.ovn}
}

func (c *cluster) exportAll() string {
	e, err := c.ExportAll(c.Context(), c.objects())
	c.must(err)
	data, err := jobspec.MarshalDocuments(e.Documents, jobspec.HCL)
	c.must(err)
	return string(data)
}

func TestTenantAppliesItsExport(t *testing.T) {
	dir := t.TempDir()
	secret, err := identity.IssueAdminToken(dir, time.Hour)
	c := newCluster(t, func(cfg *server.Config) { cfg.Auth.Mode, cfg.Consensus.DataDir = server.AuthPermissive, dir })
	c.must(err)
	admin := c.as(secret)
	c.eventually(func() string {
		if _, err := admin.api.Auth.ListPolicies(t.Context(), &berthv1.ListPoliciesRequest{}); err != nil {
			return err.Error()
		}
		return ""
	})
	admin.apply(`namespace "shop" {}` + "\n" + site + block("default_limits", "default", "max_priority = 50") + block("limits", "shop", "max_priority = 60") +
		block("backup_target", "default", `location = "`+t.TempDir()+`"`, `credentials = "default/backups"`, `verify = "never"`))
	with := func(policy string) *cluster {
		issued, err := admin.api.Auth.CreateToken(t.Context(), &berthv1.CreateTokenRequest{Name: policy, Policies: []string{policy}})
		c.must(err)
		return c.as(issued.GetSecret())
	}
	tenant := with("developer:shop")
	tenant.apply(floating("f") + installation("app", "", "") + block("job", "web", block("group", "g", `task "t" { driver = "mock" }`)))

	everything, _ := tenant.export(jobspec.JSON)
	if !strings.Contains(everything, "default_limits") || !strings.Contains(with("viewer").exportAll(), "default_limits") {
		t.Error("JSON or a viewer's export lacks the cluster's objects")
	}
	own := tenant.exportAll()
	if written := append(tenant.apply(own), tenant.apply(everything)...); len(written) > 0 {
		t.Errorf("the exports changed %v", written)
	}

	admin.apply(block("default_limits", "default", "max_priority = 55"))
	if _, err := tenant.Plan(t.Context(), tenant.read(everything)); !problem.Is(err, problem.Denied) {
		t.Errorf("reverting the operator's change: %v", err)
	}
	for _, o := range apply.UsersFirst(tenant.objects()) {
		if o.Namespace == "shop" && o.Kind != "pack" && o.Kind != "pack_archive" && o.Kind != "var" && (o.Kind != "job" || o.Name != "app") {
			c.must(tenant.Deleter().Delete(t.Context(), o))
		}
	}
	admin.settle()
	if written := tenant.apply(own); len(written) != 5 {
		t.Errorf("in the empty namespace, the export wrote %v:\n%s", written, own)
	}
}
