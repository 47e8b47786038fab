package packs

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/packs/pack"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/internal/workload/workloadkind"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// TestCatalogueInProjects checks that the limits of a project accept the built-in packs, and that their members stay apart.
func TestCatalogueInProjects(t *testing.T) {
	limits, defaults := &berthv1.Limits{HostNetwork: new(false)}, &berthv1.WorkloadDefaults{Network: "default"}
	for _, name := range pack.Catalogue() {
		p, err := pack.Builtin(name)
		if err != nil {
			t.Fatal(err)
		}
		described, err := p.Describe(pack.Input{})
		if err != nil {
			t.Fatal(err)
		}
		in := pack.Input{Values: map[string]string{}}
		for _, v := range described.Info.GetVariables() {
			if v.GetRequired() {
				in.Values[v.GetName()] = "example"
			}
		}
		if name == "kubernetes" {
			in.Values["workers"] = "1"
		}
		r, err := p.Render(in)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if n := r.Manifest().GetNetwork(); n != nil && n.GetName() != berthv1.NetworkHost {
			joinNetwork(r, membership{network: defaults.GetNetwork(), group: r.Name})
		} else {
			leaveHostNetwork(r, securitykind.NetworkRights{Limits: limits}, defaults)
		}
		refused := false
		for _, doc := range r.Documents {
			job, ok := doc.Spec.(*berthv1.Job)
			if !ok {
				continue
			}
			job, _ = workloadkind.CompleteJob(defaults, job, nil)
			if problems := jobspec.Validate(job); len(problems) > 0 {
				t.Errorf("%s: %v", name, problems)
			}
			refused = refused || securitykind.CheckJob(limits, job) != nil
			for _, g := range job.GetGroups() {
				apart := slices.ContainsFunc(g.GetConstraints(), func(c *berthv1.Constraint) bool { return c.GetOperator() == "distinct_hosts" })
				if name == "redis" && (!apart || g.NetworkMode() != berthv1.NetworkTenant) {
					t.Errorf("%s: got %v and %v", name, g.GetNetwork(), g.GetConstraints())
				}
			}
		}
		if refused != (name == "kubernetes" || name == "monitoring") {
			t.Errorf("%s: refused by the limits: %t", name, refused)
		}
	}
}

func TestSecurityGroup(t *testing.T) {
	p, err := pack.Builtin("postgresql")
	if err != nil {
		t.Fatal(err)
	}
	for allow, clients := range map[string]string{`[]`: "network:shop", `["group:web"]`: "group:web"} {
		r, err := p.Render(pack.Input{Name: "db", Values: map[string]string{"allow_from": allow, "port": "6000"}})
		if err != nil {
			t.Fatal(err)
		}
		joinNetwork(r, membership{network: "shop", group: "db"})
		want := &berthv1.SecurityGroup{Ingress: []*berthv1.SecurityRule{
			{From: []string{"group:db", "service:db-members"}}, {From: []string{clients}, Ports: []string{"6000/tcp"}},
		}}
		if got := r.Documents[len(r.Documents)-1].Spec; !proto.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
		for _, name := range []string{"db", "db-archive", "db-backup"} {
			got := r.Job(name).GetGroups()[0].GetNetwork().GetAttachments()
			if len(got) != 1 || got[0].GetNetwork() != "shop" || !slices.Equal(got[0].GetSecurityGroups(), []string{"db"}) {
				t.Errorf("job %s has the attachments %v", name, got)
			}
		}
	}
}

func TestFormerNetwork(t *testing.T) {
	p, err := pack.Builtin("redis")
	if err != nil {
		t.Fatal(err)
	}
	r, err := p.Render(pack.Input{Name: "db"})
	if err != nil {
		t.Fatal(err)
	}
	check := func(what, want string) {
		t.Helper()
		if got := formerNetwork(r); got != want {
			t.Errorf("%s: got %q, want %q", what, got, want)
		}
	}
	check("with a network block", "")
	r.Manifest().Network = nil
	check("on the nodes' network", berthv1.NetworkHost)
	leaveHostNetwork(r, securitykind.NetworkRights{Tenant: true}, &berthv1.WorkloadDefaults{Network: "shop"})
	check("moved by the limits", "shop")
	r.Job("db").GetGroups()[0].Network = nil
	check("without a mode", "")
}

func renderBuiltin(t *testing.T, name string, values map[string]string) *pack.Rendered {
	t.Helper()
	p, err := pack.Builtin(name)
	if err != nil {
		t.Fatal(err)
	}
	r, err := p.Render(pack.Input{Name: "db", Values: values})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func securityGroupsOf(r *pack.Rendered) string {
	return strings.Join(groupsOf(r)[0].GetNetwork().GetAttachments()[0].GetSecurityGroups(), " ")
}

func TestKeptGroups(t *testing.T) {
	m := membership{network: "shop", group: "db-pack", kept: []string{"db", "office"}}
	for allow, want := range map[string]struct {
		groups string
		rules  int
	}{`[]`: {"db-pack db office", 1}, `["group:web"]`: {"db-pack", 2}} {
		r := renderBuiltin(t, "redis", map[string]string{"allow_from": allow})
		joinNetwork(r, m)
		own := r.Documents[len(r.Documents)-1]
		if rules := own.Spec.(*berthv1.SecurityGroup).GetIngress(); securityGroupsOf(r) != want.groups || own.Name != m.group || len(rules) != want.rules {
			t.Errorf("%s: got the groups %s, and %s with %v", allow, securityGroupsOf(r), own.Name, rules)
		}
	}
	for want, kept := range map[string][]string{"db office": m.kept, "db-pack": nil} {
		r := renderBuiltin(t, "redis", nil)
		if stayOnNetwork(r, membership{"shop", m.group, kept}, &berthv1.SecurityGroup{}); securityGroupsOf(r) != want {
			t.Errorf("a rollback has the groups %s, want %s", securityGroupsOf(r), want)
		}
	}
}

func TestGroupName(t *testing.T) {
	for _, tc := range []struct {
		owned  string
		exists bool
		want   string
	}{{"", false, "db"}, {"", true, "db-pack"}, {"db", true, "db"}, {"db-pack", false, "db-pack"}} {
		record := &berthv1.InstalledPack{Members: []string{"security_group/shop/" + tc.owned}}
		if got := groupName(key{"shop", "db"}, record, tc.exists); got != tc.want {
			t.Errorf("%+v: got %s", tc, got)
		}
	}
}

// TestOptionalPartsInProjects checks that a project accepts the optional tasks, and that clients reach their ports.
func TestOptionalPartsInProjects(t *testing.T) {
	for name, tc := range map[string]struct {
		values map[string]string
		ports  string
	}{
		"postgresql": {map[string]string{"version": "17", "pooler": "session", "metrics": "true", "tls_certificate": "tls/db"}, "[5432 9187 6432]"},
		"redis":      {map[string]string{"metrics": "true"}, "[6379 9121 26379 6479]"},
		"monitoring": {map[string]string{"scope": "network", "services": `["db-metrics"]`, "alertmanager_config": "a"}, "[9090 9093]"},
		"function":   {map[string]string{"schedule": "@daily"}, "[8080]"},
	} {
		r := renderBuiltin(t, name, tc.values)
		if got := fmt.Sprint(r.Manifest().GetNetwork().GetPorts()); got != tc.ports || r.Manifest().GetNetwork().GetName() != "" {
			t.Errorf("%s: got %v", name, r.Manifest().GetNetwork())
		}
		joinNetwork(r, membership{network: "shop", group: "db"})
		for _, doc := range r.Documents {
			if job, ok := doc.Spec.(*berthv1.Job); ok {
				if problems, err := jobspec.Validate(job), securitykind.CheckJob(&berthv1.Limits{HostNetwork: new(false)}, job); len(problems) > 0 || err != nil {
					t.Errorf("%s: %v, %v", name, problems, err)
				}
			}
		}
	}
}

func TestKubernetesReservesMoreOnlyOnTenantNetworks(t *testing.T) {
	p, err := pack.Builtin("kubernetes")
	if err != nil {
		t.Fatal(err)
	}
	for network, want := range map[string][2]uint64{"": {256, 4096}, berthv1.NetworkHost: {256, 4096}, "shop": {1024, 2048}} {
		r, err := p.Render(pack.Input{Name: "k", Network: network})
		if err != nil {
			t.Fatal(err)
		}
		etcd := r.Job("k-etcd").GetGroups()[0].GetTasks()[0].GetResources()
		if got := [2]uint64{etcd.GetMemoryMib(), etcd.GetMemoryMaxMib()}; got != want {
			t.Errorf("network %q: etcd has %v MiB, want %v", network, got, want)
		}
	}
}

func TestMixesCertificates(t *testing.T) {
	own := renderBuiltin(t, "postgresql", map[string]string{"replicas": "3", "tls_certificate": "tls/db"})
	plain, older := renderBuiltin(t, "postgresql", map[string]string{"replicas": "3"}), renderBuiltin(t, "postgresql", map[string]string{"replicas": "3"})
	older.Manifest().Store = nil
	if !mixesCertificates(older, own) || !mixesCertificates(own, older) || mixesCertificates(older, plain) || mixesCertificates(plain, own) || mixesCertificates(older, older) {
		t.Error("only a rollout between the user's certificate and an older version is refused")
	}
}
