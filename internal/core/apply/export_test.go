package apply_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/core/apply"
	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestExport(t *testing.T) {
	c := newCluster(t)
	// These take the first addresses and the first port, so that an empty cluster would choose others.
	c.apply(site + floating("gone") + balancer("gone") + installation("gone", "", ""))
	c.apply(installation("app", `values = { word = "$${kept}" }`, strings.ReplaceAll(floating("app"), "\n", "\n      ")+`security_group "app" {}`) +
		block("security_group", "outside", `ingress { from = ["group:app"] }`) +
		block("router", "r", `networks = ["a"]`, `gateway = "public"`) + floating("f") + strings.Replace(balancer("pool"), `service = "web"`, "\nservice = \"web\"\narch_weights = { arm64 = 3 }\n", 1) +
		balancer("tenant", `network = "a"`) +
		block("maintenance", "october", "reboot = true") +
		block("job", "once", `type = "batch"`, block("group", "g", `task "t" { driver = "mock" }`)))
	for _, o := range c.objects() {
		if o.Name == "gone" && o.Kind != "job" && o.Kind != "pack" {
			c.must(c.Deleter().Delete(t.Context(), o))
		}
	}
	c.settle()
	text, notes := c.export(jobspec.HCL)
	token, err := c.api.Variables.GetVariable(t.Context(), &berthv1.GetVariableRequest{Name: "app/token"})
	c.must(err)
	for _, omitted := range []string{token.GetItems()["value"], "october", `job "once"`, `job "app"`} {
		if strings.Contains(text, omitted) {
			t.Errorf("the export has %s", omitted)
		}
	}
	for _, kept := range []string{`"floating_ip/app/address"`, "external_addresses", `"192.0.2.11"`, `"10.1.0.254"`, "http = 8081", "arm64 = 3"} {
		if !strings.Contains(text, kept) {
			t.Errorf("the export lacks %s:\n%s", kept, text)
		}
	}
	if got := fmt.Sprint(notes); !strings.Contains(got, "maintenance/october, job/once") {
		t.Errorf("notes: %s", got)
	}
	empty := newCluster(t)
	c.checkRebuilds(empty, jobspec.HCL)

	// Earlier releases exported maintenances.
	old := text + block("maintenance", "october", "reboot = true")
	if written := empty.apply(old); len(written) > 0 {
		t.Errorf("an old export wrote %v", written)
	}
}

func TestExportFixesTheAddressOfAPeerGateway(t *testing.T) {
	c := newCluster(t)
	c.apply(site + block("router", "r", `networks = ["a"]`, `gateway = "public"`) + floating("gone"))
	c.apply(block("peer_gateway", "g", `network = "a"`))
	gateway := slices.DeleteFunc(c.objects(), func(o *apply.Object) bool {
		if o.Name == "gone" { // an empty cluster would assign its address
			c.must(c.Deleter().Delete(t.Context(), o))
		}
		return o.Kind != "peer_gateway"
	})
	c.settle()
	if text, _ := c.exportOf(gateway, jobspec.HCL); !strings.Contains(text, `"203.0.113.12"`) {
		t.Fatalf("the export lacks the address:\n%s", text)
	}
	empty := newCluster(t)
	c.checkRebuilds(empty, jobspec.HCL)
	r, err := empty.api.Resources.GetResource(t.Context(), &berthv1.GetResourceRequest{Kind: "floating_ip", Name: tenantnet.PeerGatewayName("g")})
	if got := r.GetStatus().GetDetails().GetFields()["address"].GetStringValue(); got != "203.0.113.12" {
		t.Errorf("the rebuilt gateway has the address %q: %v", got, err)
	}
}

func TestSecretsThatAPackCannotGenerate(t *testing.T) {
	c := newCluster(t)
	pack := strings.Replace(installation("app", "", ""), `secret "token" {}`, `secret "token" { generate = "none" }`, 1)
	if _, err := c.try(pack, false); err == nil || !strings.Contains(err.Error(), "the secret has no value") {
		t.Errorf("without the secret: %v", err)
	}
	if written := c.apply(pack + block("var", "app/token", `keep = ["value"]`)); len(written) > 0 {
		t.Errorf("an export without the value wrote %v", written)
	}
	if written := c.apply(pack + block("var", "app/token", `items = { value = "x" }`)); !slices.Equal(written, []string{"var/app/token", "installation/app"}) {
		t.Errorf("with the value: wrote %v", written)
	}
}
