package workload

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

// containerJob returns a canonical job. Each argument is JSON for further fields, or for a further task.
func containerJob(t *testing.T, job, group, config, task string) *berthv1.Job {
	t.Helper()
	j := &berthv1.Job{}
	text := fmt.Sprintf(`{%s "name": "web", "groups": [{%s "name": "g", "tasks": [%s {"name": "t", "driver": "container", "config": {%s "image": "i"}}]}]}`, job, group, task, config)
	if err := protojson.Unmarshal([]byte(text), j); err != nil {
		t.Fatal(err)
	}
	return jobspec.Canonicalize(j)
}

func TestWithUserNamespaces(t *testing.T) {
	for name, c := range map[string]struct{ job, group, config, task, want string }{
		"a plain container":        {want: "true"},
		"next to an exec task":     {task: `{"name": "e", "driver": "exec", "config": {"command": "true"}},`, want: "true"},
		"a harmless capability":    {config: `"cap_add": ["NET_BIND_SERVICE"],`, want: "true"},
		"the host's network":       {group: `"network": {"mode": "host", "ports": [{"name": "p", "static": 8080}]},`, want: "true"},
		"gVisor":                   {config: `"runtime": "runsc",`, want: "true"},
		"privileged":               {config: `"privileged": true,`, want: "false"},
		"a granted capability":     {config: `"cap_add": ["SYS_TIME"],`, want: "false"},
		"Kata":                     {config: `"runtime": "kata",`, want: "false"},
		"Kata next to runc":        {task: `{"name": "k", "driver": "container", "config": {"image": "i", "runtime": "kata"}},`, want: "true"},
		"the submitter's identity": {job: `"run_as_submitter": true,`, want: "false"},
		"a low port of the host":   {group: `"network": {"mode": "host", "ports": [{"name": "p", "static": 80}]},`, want: "cannot bind port 80"},
		"next to a VM":             {task: `{"name": "v", "driver": "qemu", "config": {}},`, want: "host_users = true"},
	} {
		job := containerJob(t, c.job, c.group, c.config, c.task)
		next, err := withUserNamespaces(job)
		got := fmt.Sprint(next.GetGroups()[0].GetUserNamespace())
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) || job.GetGroups()[0].GetUserNamespace() || next.GetGroups()[0].NetworkMode() != job.GetGroups()[0].NetworkMode() {
			t.Errorf("%s: got %s in mode %s, want %s", name, got, next.GetGroups()[0].NetworkMode(), c.want)
		}
	}
}

func TestOldDefaults(t *testing.T) {
	store := state.New()
	store.Update(1, time.Now(), func(tx *state.Tx) {
		tx.PutToken(&berthv1.Token{Id: "ci", Policies: []string{"developer:lab"}})
		tx.PutToken(&berthv1.Token{Id: "root", Policies: []string{"operator"}})
		tx.PutResource(&berthv1.Resource{Kind: securitykind.Limits.Name, Namespace: "exempt", Name: "exempt", Spec: resource.Encode(&berthv1.Limits{HostUsers: new(true)})})
		for i, c := range []struct{ namespace, template, author, group string }{
			{"shop", "default", "root", ""}, {"lab", "", "ci", ""}, {"ops", "", "root", ""}, {"exempt", "default", "ci", ""}, {"new", "default", "ci", `"user_namespace": true,`},
		} {
			job := containerJob(t, "", c.group, "", "")
			job.Namespace, job.ModifiedBy = c.namespace, &berthv1.Author{Id: "token:" + c.author}
			ns, grant := &berthv1.Namespace{Name: c.namespace, Template: c.template}, &berthv1.TaskGrant{}
			if c.namespace == "new" {
				ns.Quota = &berthv1.Quota{DevicesMilli: map[string]uint64{"gpu": 1000}}
				job.Groups[0].Tasks[0].Resources.Devices, grant.Devices = []*berthv1.DeviceAsk{{Kind: "mig"}}, []*berthv1.DeviceGrant{{Kind: "mig"}}
			}
			tx.PutNamespace(ns)
			tx.PutJob(job)
			tx.PutAlloc(&berthv1.Alloc{
				Id: fmt.Sprintf("00000000-0000-4000-8000-%012d", i), Namespace: c.namespace, Job: "web", Group: "g", NodeId: "n",
				Assignment: &berthv1.Assignment{Tasks: []*berthv1.TaskGrant{grant}},
			})
		}
	})
	r := &feature.Report{View: store.View()}
	findHostUsers(r)
	findUncountedMIG(r)
	var got []string
	for _, p := range r.Problems {
		got = append(got, p.NextStep)
	}
	want := []string{
		"with the tenant's token: berth get job -n lab web -o hcl | berth apply -n lab -f -", "berth get job -n shop web -o hcl | berth apply -n shop -f -",
		"berth alloc stop -n new 00000000-0000-4000-8000-000000000004",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
