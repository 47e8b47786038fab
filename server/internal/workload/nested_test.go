package workload

import (
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/internal/security/tenancy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
)

func TestNestedContainersNeedTheGrant(t *testing.T) {
	store := state.New()
	store.Update(1, time.Now(), func(tx *state.Tx) {
		for name, l := range map[string]*berthv1.Limits{"granted": {NestedContainers: new(true)}, "revoked": {NestedContainers: new(false)}, "silent": {Preempt: new(true)}} {
			tx.PutResource(&berthv1.Resource{Kind: securitykind.Limits.Name, Namespace: name, Name: name, Spec: resource.Encode(l)})
		}
	})
	task := func(added string) string {
		return `{"name": "e", "driver": "exec", "config": {"command": "true", "cap_add": ["` + added + `"]}},`
	}
	job := containerJob(t, "", "", "", task("nested_containers"))
	for namespace, allowed := range map[string]bool{"granted": true, "revoked": false, "silent": false, "unlimited": false} {
		job.Namespace = namespace
		if err := checkNestedContainers(store.View(), job); (err == nil) != allowed || !allowed && !strings.Contains(err.Error(), "nested_containers = true") {
			t.Errorf("%s: got %v", namespace, err)
		}
	}
	if needs := acl.GroupNeeds(job.GetGroups()[0]); len(needs) > 0 {
		t.Errorf("a member lacks %v", needs)
	}
	if r := tenancy.GroupRequirement(job, job.GetGroups()[0]); r.Level != 5 {
		t.Errorf("an old agent would get the task: %v", r)
	}
	for _, other := range []*berthv1.Job{containerJob(t, "", "", "", task("${meta.added}")), containerJob(t, "", "", `"cap_add": ["nested_containers"],`, "")} {
		if len(acl.GroupNeeds(other.GetGroups()[0])) == 0 {
			t.Errorf("a member bypasses the limit with %v", other)
		}
	}
}
