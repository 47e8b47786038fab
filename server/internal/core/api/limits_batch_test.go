package api

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/schedule"
	"github.com/berthd/berth/server/internal/core/state"
)

// batchCluster is a cluster at the newest feature level, in which a tenant submits batch jobs to "shop".
type batchCluster struct{ networkCluster }

func newBatchCluster(t *testing.T) batchCluster {
	c := newNetworkCluster(t)
	c.update(func(tx *state.Tx) { tx.SetFeatureLevel(berthv1.FeatureLevel()) })
	return batchCluster{c}
}

func (c batchCluster) setPolicy(ref *berthv1.ResourceRef, spec string) response {
	return c.rest(c.tokens["operator"], "PUT", "/v1/resources/"+ref.GetKind()+"/"+ref.GetName(), `{"spec": {`+spec+`}}`)
}

func (c batchCluster) runJob(name, job, group string) response {
	return c.rest(c.tokens["shop"], "POST", "/v1/jobs", fmt.Sprintf(`{"job": {"name": %q, "namespace": "shop", "type": "batch", %s "groups": [{"name": "g", %s
		"tasks": [{"name": "t", "driver": "exec", "config": {"command": "true"}, "resources": {"cpu_milli": 2000}}]}]}}`, name, job, group))
}

func (c batchCluster) stored(name string) *berthv1.Job {
	return c.leader.store.View().Job("shop", name)
}

func TestRunTimeLimits(t *testing.T) {
	c := newBatchCluster(t)
	pool, project := fleetkind.NodePool.Ref("", "default"), securitykind.Limits.Ref("", "shop")
	want := func(job *berthv1.Job, limit time.Duration) {
		t.Helper()
		if job == nil || job.GetMaxRunTime().AsDuration() != limit {
			t.Errorf("job %q has the limit %v, want %s", job.GetName(), job.GetMaxRunTime(), limit)
		}
	}
	c.runJob("old", "", "").contains(t, 200, "")
	c.runJob("long", `"max_run_time": "36000s", "parameters": {},`, "").contains(t, 200, "")
	c.setPolicy(pool, `"default_run_time": "7200s", "max_run_time": "3600s"`).contains(t, 400, "longer than max_run_time")
	c.setPolicy(project, `"max_run_time": "0s"`).contains(t, 400, "max_run_time")
	c.setPolicy(pool, `"default_run_time": "3600s", "max_run_time": "14400s"`).contains(t, 200, "")

	c.runJob("a", "", "").contains(t, 200, "")
	want(c.stored("a"), time.Hour)
	c.runJob("b", `"max_run_time": "14401s",`, "").contains(t, 403, "request at most 4h")
	c.runJob("b", `"max_run_time": "14401s", "node_pool": "all",`, "").contains(t, 403, "node pool")
	c.runJob("b", `"max_run_time": "14401s", "node_pool": "other",`, "").contains(t, 200, "")
	c.runJob("template", `"parameters": {},`, "").contains(t, 200, "")

	c.setPolicy(project, `"max_run_time": "1800s"`).contains(t, 200, "")
	c.runJob("c", `"max_run_time": "3600s",`, "").contains(t, 403, "namespace")
	for name, limit := range map[string]time.Duration{"old": 0, "a": time.Hour} { // repeating a job changes nothing
		c.runJob(name, "", "").contains(t, 200, `"unchanged":true`)
		want(c.stored(name), limit)
	}
	c.rest(c.tokens["shop"], "POST", "/v1/jobs/old/scale", `{"namespace": "shop", "group": "g", "count": 2}`).contains(t, 403, "no time limit")
	c.runJob("old", "", `"count": 2,`).contains(t, 200, "")
	want(c.stored("old"), 30*time.Minute)

	c.rest(c.tokens["shop"], "POST", "/v1/jobs/long/dispatch", `{"namespace": "shop"}`).contains(t, 403, "max_run_time")
	c.rest(c.tokens["shop"], "POST", "/v1/jobs/template/dispatch", `{"namespace": "shop"}`).contains(t, 200, "")
	for child := range c.leader.store.View().Children("shop", "template") {
		want(child, 30*time.Minute)
	}
	child, err := c.leader.api.AdmitScheduledRun(t.Context(), schedule.Scheduled(c.stored("template"), time.Now()))
	noError(t, err)
	want(child, 30*time.Minute)
	if _, err := c.leader.api.AdmitScheduledRun(t.Context(), schedule.Scheduled(c.stored("long"), time.Now())); !problem.Is(err, problem.Denied) {
		t.Errorf("a scheduled run above the limit: got %v", err)
	}
}

func TestJobThatExceedsACapAloneIsRefused(t *testing.T) {
	c := newBatchCluster(t)
	c.setPolicy(securitykind.DefaultLimits.Ref("", "default"), `"max_user_cpus": 4`).contains(t, 200, "")
	c.runJob("a", "", `"count": 3,`).contains(t, 200, "")
	c.runJob("b", "", `"count": 2, "gang": true,`).contains(t, 200, "")
	c.runJob("c", "", `"count": 3, "gang": true,`).contains(t, 403, "max_user_cpus = 4")
	c.runJob("c", `"gang": true,`, `"count": 3,`).contains(t, 403, "max_user_cpus = 4")
}

func TestSubmissionNeitherSetsNorClearsAHold(t *testing.T) {
	c := newBatchCluster(t)
	c.runJob("a", `"held": true, "begin_time": "2100-01-01T00:00:00Z",`, "").contains(t, 200, "")
	if job := c.stored("a"); job.GetHeld() || job.GetBeginTime() != nil {
		t.Fatalf("a tenant has set server-set fields: %v", job)
	}
	setHeld := func(held bool) {
		next := proto.CloneOf(c.stored("a"))
		next.Held = held
		noError(t, core{c.leader.api}.UpdateJob(t.Context(), next, c.stored("a"), ""))
	}
	setHeld(true)
	if c.runJob("a", `"priority": 10,`, "").contains(t, 200, ""); !c.stored("a").GetHeld() {
		t.Error("a submission has released the job")
	}
	setHeld(false)
	c.rest(c.tokens["shop"], "POST", "/v1/jobs/a/revert", `{"namespace": "shop", "version": "2"}`).contains(t, 200, "")
	if c.stored("a").GetHeld() {
		t.Error("a revert has held the job")
	}
}

func TestLimitOnPreemptionIsNotStoredInJobs(t *testing.T) {
	c := newBatchCluster(t)
	c.setPolicy(securitykind.DefaultLimits.Ref("", "default"), `"preempt": false`).contains(t, 200, "")
	if c.runJob("a", "", "").contains(t, 200, ""); !c.stored("a").GetPreempt() || !c.stored("a").GetByTenant() {
		t.Errorf("the scheduler cannot apply the current limit to %v", c.stored("a"))
	}
}
