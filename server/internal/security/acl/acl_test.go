package acl

import (
	"path"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"pgregory.net/rapid"

	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestScopeIsAnIntersection(t *testing.T) {
	patterns := rapid.StringMatching(`[ab]{0,2}[ab*]`)
	rapid.Check(t, func(t *rapid.T) {
		rule, scope, namespace := patterns.Draw(t, "rule"), patterns.Draw(t, "scope"), rapid.StringMatching(`[ab]{1,3}`).Draw(t, "namespace")
		lookup := func(string) *berthv1.Policy {
			return &berthv1.Policy{Cluster: []string{"node-write"}, Namespaces: []*berthv1.NamespaceRule{{Name: rule, Capabilities: []string{"exec"}}}}
		}
		p := Compile([]string{"p:" + scope}, lookup)
		inRule, _ := path.Match(rule, namespace)
		inScope, _ := path.Match(scope, namespace)
		if p.Allows(Exec|Read, namespace) != (inRule && inScope) || p.Missing(NodeWrite) == 0 || !Compile([]string{"p"}, lookup).Includes(p) {
			t.Fatalf("wrong permissions: %v", p.Policy())
		}
	})
}

func TestGroupNeeds(t *testing.T) {
	const exec, container = `"driver":"exec","config":{"command":"true"`, `"driver":"container","config":{"image":"app"`
	for task, want := range map[string]Capability{
		exec + `}`: 0,
		exec + `,"pid_mode":"private","cap_add":["net_bind_service"]}`: 0,
		exec + `},"user":"root"`:                                                          Privileged,
		exec + `,"cap_add":["net_bind_service","all"]}`:                                   Privileged,
		exec + `,"ipc_mode":"host"}`:                                                      Privileged,
		exec + `,"seccomp":"unconfined"}`:                                                 Privileged,
		exec + `,"no_new_privileges":false}`:                                              Privileged,
		exec + `,"rootfs":"/"}`:                                                           HostMount,
		exec + `,"mounts":[{"host_path":"/srv","path":"/srv"}]}`:                          HostMount,
		container + `},"user":"root"`:                                                     0,
		container + `,"privileged":true}`:                                                 Privileged,
		container + `,"privileged":"true"}`:                                               Privileged,
		container + `,"mount":[{"host_path":"/srv","path":"/srv"}]}`:                      HostMount,
		container + `,"devices":["/dev/fuse"]}`:                                           HostMount,
		container + `,"pid_mode":"host"}`:                                                 Privileged,
		container + `,"pid_mode":"group"}`:                                                0,
		container + `,"ipc_mode":"host"}`:                                                 Privileged,
		container + `,"tty":true,"interactive":true}`:                                     0,
		container + `,"auth_variable":"registry"}`:                                        SecretRead,
		`"driver":"qemu","config":{"nics":[{"name":"a"}]}`:                                0,
		`"driver":"qemu","config":{"nics":[{"name":"a","mode":"bridge","bridge":"br0"}]}`: Privileged,
		`"driver":"plugin"`:                                                               Privileged,
		exec + `},"templates":[{"data":"{{env \"A\"}} /var/log"}]`:                        0,
		exec + `},"templates":[{"data":"{{var \"db\"}}"}]`:                                SecretRead,
		exec + `},"templates":[{"data":"{{\"db\"|tryVar}}"}]`:                             SecretRead,
		exec + `},"templates":[{"data":"/var \"db\"}}","left_delimiter":"/"}]`:            SecretRead,
		exec + `},"templates":[{"source":"local/t"}]`:                                     SecretRead,
		exec + `}}],"volumes":[{"name":"v","type":"host"`:                                 HostMount,
	} {
		job := &berthv1.Job{}
		if err := protojson.Unmarshal([]byte(`{"groups":[{"tasks":[{`+task+`}]}]}`), job); err != nil {
			t.Fatal(err)
		}
		var got Capability
		for _, need := range GroupNeeds(jobspec.Canonicalize(job).GetGroups()[0]) {
			got |= need.Capability
		}
		if got != want {
			t.Errorf("%s needs %q, want %q", task, got, want)
		}
	}
}

func TestDriverRulesMatchTheSchema(t *testing.T) {
	for _, driver := range berthv1.KnownDrivers() {
		rule, ok := driverRules[driver]
		if !ok {
			t.Errorf("driver %s has no rule", driver)
		}
		for setting := range rule.settings {
			if key, _, _ := strings.Cut(setting, "."); berthv1.NewDriverConfig(driver).ProtoReflect().Descriptor().Fields().ByTextName(key) == nil {
				t.Errorf("driver %s has no setting %s", driver, setting)
			}
		}
	}
}

func TestInvalidBindings(t *testing.T) {
	none := func(string) *berthv1.Policy { return nil }
	for binding := range slices.Chunk([]string{"", "missing", "developer:", "developer:a*b", "developer:a:b", "scheduler:shop"}, 1) {
		if ValidateBindings(binding, none) == nil {
			t.Errorf("%q was accepted", binding)
		}
	}
}
