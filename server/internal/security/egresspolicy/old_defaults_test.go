package egresspolicy

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

const usesMirrors = `job "j" {
  type = "batch"
  parameters {}
  group "g" {
    task "c" {
      driver = "container"
      artifact { source = "git::https://git.test/repo" }
      artifact { source = "https://outside.test/file" }
      config { image = "registry.test:5000/app" }
    }
    task "vm" {
      driver = "qemu"
      config {
        image = "http://allowed.test/root.img"
        disk "data" { image = "http://images.test/data.img" }
      }
    }
  }
}`

func TestAddressesToAllowAreListed(t *testing.T) {
	upgrade := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	view := viewOf(func(tx *state.Tx) {
		tx.PutAuthority(&berthv1.Authority{})
		rules := resource.Encode(&berthv1.EgressPolicyStatus{Denied: []string{"10.0.0.0/24"}, Endpoints: []string{"10.0.0.4:80"}})
		tx.PutResource(&berthv1.Resource{Kind: kind.Name, Name: kind.FixedName, CreateTime: timestamppb.New(upgrade), CreateRevision: 5, Status: &berthv1.ResourceStatus{Details: rules}})
		tx.PutResource(&berthv1.Resource{Kind: "notification", Namespace: "default", Name: "hook", ByTenant: true, Spec: resource.Encode(&berthv1.Notification{Url: "http://git.test:8080/x"})})
		tx.PutToken(&berthv1.Token{Id: "operator", Policies: []string{"operator"}})
		tx.PutToken(&berthv1.Token{Id: "tenant", Policies: []string{"developer"}})
		for name, age := range map[string]time.Duration{"tenant": time.Hour, "operator": time.Hour, "new": -time.Hour} {
			job, err := jobspec.Parse([]byte(usesMirrors), jobspec.Options{})
			if err != nil {
				t.Fatal(err)
			}
			job = jobspec.Canonicalize(job)
			job.Name, job.Version, job.SubmitTime, job.ModifiedBy = name, 1, timestamppb.New(upgrade.Add(-age)), &berthv1.Author{Id: "token:" + name}
			tx.PutJob(job)
		}
	})
	names := fakeNames(map[string]string{"git.test": "10.0.0.1", "registry.test": "10.0.0.2", "images.test": "10.0.0.3", "allowed.test": "10.0.0.4", "outside.test": "203.0.113.1"})
	report := &feature.Report{View: view, Now: upgrade}
	(&exceptionFinder{lookup: names.lookup}).find(report)
	var got string
	for _, p := range report.Problems {
		got += fmt.Sprintln(p.Name, p.NextStep)
	}
	const want = `tenant have an operator add "10.0.0.1:443", "10.0.0.2:5000", "10.0.0.3:80" to allow_addresses in the resource egress_policy
hook have an operator add "10.0.0.1:8080" to allow_addresses in the resource egress_policy
`
	if got != want {
		t.Errorf("got:\n%s", got)
	}
}
