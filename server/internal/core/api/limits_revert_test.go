package api

import (
	"testing"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestAutomaticRevertHasTheSubmittersLimits(t *testing.T) {
	c := newNetworkCluster(t)
	c.update(func(tx *state.Tx) { tx.SetFeatureLevel(berthv1.FeatureLevel()) })
	revert := func(submitter, mode string) (*berthv1.Job, error) {
		c.rest(c.tokens[submitter], "POST", "/v1/jobs", `{"job": {"name": "`+submitter+`", "namespace": "shop", "groups": [{"name": "g", "tasks": [
			{"name": "t", "driver": "exec", "config": {"command": "true"}}]}]}}`).contains(t, 200, "")
		return c.leader.api.AdmitRevert(&berthv1.Job{Name: submitter, Namespace: "shop", Version: 2, Groups: []*berthv1.Group{{
			Name: "g", Network: &berthv1.Network{Mode: mode}, Tasks: []*berthv1.Task{{Name: "t", Driver: "container"}},
		}}})
	}
	if job, err := revert("shop", berthv1.NetworkHost); job != nil || !problem.Is(err, problem.Denied) {
		t.Errorf("a tenant's revert to the host's network: got %v, %v", job, err)
	}
	job, err := revert("shop", berthv1.NetworkBridge)
	if g := job.GroupNamed("g"); err != nil || !job.GetByTenant() || !g.GetEnforceEgress() || !g.GetUserNamespace() {
		t.Errorf("a tenant's revert to the bridge: got %v, %v", job, err)
	}
	if job, err := revert("operator", berthv1.NetworkHost); err != nil || job == nil || job.GetByTenant() {
		t.Errorf("an operator's revert: got %v, %v", job, err)
	}
}

func TestAutomaticRevertToAnUnmarkedVersion(t *testing.T) {
	c := newNetworkCluster(t)
	submit := func(submitter, name, command string) {
		c.rest(c.tokens[submitter], "POST", "/v1/jobs", `{"job": {"name": "`+name+`", "namespace": "shop", "groups": [{"name": "g", "tasks": [
			{"name": "t", "driver": "exec", "config": {"command": "`+command+`"}}]}]}}`).contains(t, 200, "")
	}
	for name, submitters := range map[string][2]string{"tenant": {"shop", "shop"}, "both": {"shop", "operator"}, "operator": {"operator", "operator"}} {
		submit(submitters[0], name, "true")
		submit(submitters[1], name, "false")
		versions := c.leader.api.store.View().JobVersions("shop", name)
		if len(versions) != 2 || versions[0].GetByTenant() || versions[1].GetByTenant() {
			t.Fatalf("the versions are not those of an earlier release: %v", versions)
		}
		_, err := c.leader.api.AdmitRevert(&berthv1.Job{Name: name, Namespace: "shop", Version: 3, RevertedTo: 1, Groups: []*berthv1.Group{{
			Name: "g", Network: &berthv1.Network{Mode: berthv1.NetworkHost}, Tasks: []*berthv1.Task{{Name: "t", Driver: "container"}},
		}}})
		if problem.Is(err, problem.Denied) == (name == "operator") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
