package api

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
)

// healthCase is a job with two healthy instances, which a test modifies.
type healthCase struct {
	job      *berthv1.Job
	allocs   []*berthv1.Alloc
	eval     *berthv1.Evaluation
	services []*berthv1.ServiceInstance // of the second allocation
	others   []*berthv1.Job
}

func before(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(time.Now().Add(-d)) }

func newHealthCase() *healthCase {
	c := &healthCase{
		job: &berthv1.Job{Namespace: "default", Name: "web", Version: 1, Status: berthv1.Job_running, Groups: []*berthv1.Group{{
			Name: "g", Count: proto.Uint32(2), Tasks: []*berthv1.Task{{Name: "t"}}, Services: []*berthv1.Service{{Name: "web"}},
		}}},
		eval: &berthv1.Evaluation{Id: fullID("e0000001"), Namespace: "default", Job: "web", JobVersion: 1, Status: berthv1.Evaluation_complete},
	}
	c.add(0)
	c.add(1)
	return c
}

func (c *healthCase) add(index uint32) *berthv1.Alloc {
	a := &berthv1.Alloc{
		Id: fullID(fmt.Sprintf("a000000%d", len(c.allocs))), Namespace: "default", Job: "web", JobVersion: 1, Group: "g", Index: index,
		NodeId: "id1", NodeName: "n1", Status: berthv1.Alloc_running, StatusTime: before(time.Hour),
		Tasks: []*berthv1.TaskState{{Task: "t", Phase: berthv1.TaskState_started, StartTime: before(time.Hour)}},
	}
	c.allocs = append(c.allocs, a)
	return a
}

func (c *healthCase) task() *berthv1.TaskState { return c.allocs[1].GetTasks()[0] }

// crash makes the second instance crash n times. It has run for uptime since, or is down.
func (c *healthCase) crash(n uint32, uptime time.Duration) {
	t := c.task()
	t.Restarts, t.Crashes = n, &berthv1.TaskCrashes{Count: n, Last: &berthv1.TaskEvent{Message: "exit code 3", Time: before(uptime + time.Second)}}
	if t.Phase = berthv1.TaskState_waiting; uptime > 0 {
		t.Phase, t.StartTime = berthv1.TaskState_started, before(uptime)
	}
}

func (c *healthCase) fail(i int) {
	a := c.allocs[i]
	a.Status, a.StatusReason, a.Tasks[0].Phase, a.Tasks[0].Failed = berthv1.Alloc_failed, "no image", berthv1.TaskState_dead, true
}

func (c *healthCase) block(keep int) {
	c.allocs, c.eval.Status = c.allocs[:keep], berthv1.Evaluation_blocked
	c.eval.Groups = []*berthv1.GroupOutcome{{Group: "g", Wanted: uint32(2 - keep), Explanation: &berthv1.Explanation{
		Nodes: 1, Failed: []*berthv1.FailedCheck{{Check: "memory", Detail: "too little memory"}},
	}}}
}

func (c *healthCase) check(status berthv1.CheckState_Status) {
	c.services = []*berthv1.ServiceInstance{{Service: "web", Reason: "not passed yet", Checks: []*berthv1.CheckState{{Check: "http", Status: status, Output: "refused"}}}}
}

func (c *healthCase) put(tx *state.Tx) {
	for _, job := range append(c.others, c.job) {
		tx.PutJob(job)
	}
	tx.PutEvaluation(c.eval)
	for _, a := range c.allocs {
		tx.PutAlloc(a)
	}
	tx.SetServices(fullID("a0000001"), c.services)
}

func formatHealth(h *berthv1.JobHealth) string {
	return strings.TrimSpace(fmt.Sprintf("%s %d/%d %s", h.GetState(), h.GetReady(), h.GetDesired(), h.GetReason()))
}

func TestJobHealth(t *testing.T) {
	const loop = "crash-looping 1/2 g[1]: task t crashed 2 times: exit code 3"
	noRetries := func(c *healthCase) { c.job.Groups[0].Reschedule = &berthv1.ReschedulePolicy{Attempts: proto.Uint32(0)} }
	for name, test := range map[string]struct {
		change func(*healthCase)
		want   string
	}{
		"running":         {func(*healthCase) {}, "healthy 2/2"},
		"scaled to zero":  {func(c *healthCase) { c.job.Groups[0].Count = proto.Uint32(0) }, "healthy 0/0"},
		"stopped":         {func(c *healthCase) { c.job.Stopped = true }, "stopped 0/0"},
		"not evaluated":   {func(c *healthCase) { c.allocs, c.eval.Status = nil, berthv1.Evaluation_pending }, "starting 0/2 instances are being scheduled"},
		"pending":         {func(c *healthCase) { c.allocs[1].Status, c.allocs[1].Tasks = berthv1.Alloc_pending, nil }, "starting 1/2 g[1]: starting on n1"},
		"pending check":   {func(c *healthCase) { c.check(berthv1.CheckState_pending) }, "starting 1/2 g[1]: not passed yet"},
		"failing check":   {func(c *healthCase) { c.check(berthv1.CheckState_failing) }, "degraded 1/2 g[1]: check http is failing: refused"},
		"one crash":       {func(c *healthCase) { c.crash(1, 0) }, "degraded 1/2 g[1]: task t crashed and is restarting: exit code 3"},
		"after one crash": {func(c *healthCase) { c.crash(1, time.Second) }, "healthy 2/2"},
		"loop, down":      {func(c *healthCase) { c.crash(2, 0) }, loop},
		"loop, up":        {func(c *healthCase) { c.crash(2, time.Second) }, loop},
		"loop ended":      {func(c *healthCase) { c.crash(2, time.Minute) }, "healthy 2/2"},
		"planned restart": {func(c *healthCase) { c.crash(2, time.Hour); c.task().StartTime = before(0) }, "healthy 2/2"},
		"waits for a variable": {func(c *healthCase) {
			c.allocs[1].Status, c.task().Phase = berthv1.Alloc_pending, berthv1.TaskState_preparing
			c.task().Events = []*berthv1.TaskEvent{{Type: "waiting", Message: "templates wait for x"}}
		}, "starting 1/2 g[1]: task t: templates wait for x"},
		"loop, old agent": {func(c *healthCase) {
			exit := &berthv1.TaskEvent{Type: "exited", ExitCode: 3, Message: "exit code 3", Time: before(0)}
			c.task().Phase, c.task().Restarts = berthv1.TaskState_waiting, 3
			c.task().Events = []*berthv1.TaskEvent{{Type: "restart ordered"}, exit, exit, exit}
		}, loop},
		"failed once":    {func(c *healthCase) { c.fail(1) }, "degraded 1/2 g[1]: no image"},
		"failed in loop": {func(c *healthCase) { c.crash(3, 0); c.fail(1) }, "crash-looping 1/2 g[1]: no image"},
		"replaced":       {func(c *healthCase) { c.fail(1); c.allocs[1].NextAlloc = c.add(1).GetId() }, "healthy 2/2"},
		"just replaced in loop": {func(c *healthCase) {
			c.crash(3, 0)
			c.fail(1)
			next := c.add(1)
			c.allocs[1].NextAlloc = next.GetId()
			next.PreviousAlloc, next.StatusTime, next.Reschedules = c.allocs[1].GetId(), before(0), []*timestamppb.Timestamp{before(0)}
		}, "crash-looping 1/2 g[1]: no image"},
		"gang failed": {func(c *healthCase) {
			c.fail(1)
			for _, a := range c.allocs {
				a.Desired, a.StopCause = berthv1.Alloc_stop, berthv1.Alloc_gang_failed
			}
		}, "degraded 0/2 g[1]: no image"},
		"some exhausted": {func(c *healthCase) { noRetries(c); c.fail(1) }, "degraded 1/2 g[1]: no image"},
		"all exhausted":  {func(c *healthCase) { noRetries(c); c.fail(0); c.fail(1) }, "failed 0/2 g[0]: no image"},
		"unreachable":    {func(c *healthCase) { c.allocs[1].Status = berthv1.Alloc_unknown }, "degraded 1/2 g[1]: node n1 is unreachable"},
		"paused":         {func(c *healthCase) { c.task().Condition = "paused" }, "degraded 1/2 g[1]: task t is paused"},
		"failed hot-plug": {func(c *healthCase) { c.task().LiveUpdate = &berthv1.TaskUpdate{FailedVersion: 1, Error: "no disk"} },
			"degraded 2/2 g[1]: task t cannot apply v1: no disk"},
		"canary":         {func(c *healthCase) { c.add(0).Canary = true }, "healthy 2/2"},
		"none placed":    {func(c *healthCase) { c.block(0) }, "waiting 0/2 cannot place 2 of g: too little memory"},
		"some placed":    {func(c *healthCase) { c.block(1) }, "degraded 1/2 cannot place 1 of g: too little memory"},
		"no system node": {func(c *healthCase) { c.job.Type, c.allocs = berthv1.Job_system, nil }, "waiting 0/0 no node is eligible"},
		"batch running":  {func(c *healthCase) { c.job.Type, c.allocs[0].Status = berthv1.Job_batch, berthv1.Alloc_complete }, "healthy 2/2"},
		"ran once": {func(c *healthCase) {
			c.job.Groups[0].Restart = &berthv1.RestartPolicy{On: "failure"}
			c.allocs[0].Status, c.allocs[1].Status = berthv1.Alloc_complete, berthv1.Alloc_complete
		}, "complete 2/2"},
		"no address": {func(c *healthCase) {
			c.block(1)
			c.eval.Groups[0].Explanation = &berthv1.Explanation{Remedies: []string{"no free address"}}
		}, "degraded 1/2 cannot place 1 of g: no free address"},
		"no nodes": {func(c *healthCase) {
			c.block(0)
			c.eval.Groups[0].Explanation = &berthv1.Explanation{Needs: "1 GiB", Remedies: []string{"start an agent"}}
		}, "waiting 0/2 cannot place 2 of g: there are no nodes"},
		"pinned to a full node": {func(c *healthCase) {
			c.block(0)
			x := c.eval.Groups[0].GetExplanation()
			x.Failed = append([]*berthv1.FailedCheck{{Check: "constraint", Detail: "constraint node.name = n1"}}, x.GetFailed()...)
		}, "waiting 0/2 cannot place 2 of g: constraint node.name = n1; on other nodes: too little memory"},
		"its volume is on a full node": {func(c *healthCase) {
			c.block(0)
			x := c.eval.Groups[0].GetExplanation()
			x.Failed = append([]*berthv1.FailedCheck{{Check: "volume", Detail: "volume v is on node n1"}}, x.GetFailed()...)
		}, "waiting 0/2 cannot place 2 of g: volume v is on node n1; on that node: too little memory"},
		"waits for a group": {func(c *healthCase) {
			c.allocs, c.eval.Groups = nil, []*berthv1.GroupOutcome{{Group: "g", Explanation: &berthv1.Explanation{Needs: "it waits for init"}}}
		}, "starting 0/2 it waits for init"},
		"waits for a failed group": {func(c *healthCase) {
			c.block(0)
			c.job.Groups[0].GroupDependencies = []*berthv1.GroupDependency{{Name: "init"}}
			c.eval.Groups[0].Explanation = &berthv1.Explanation{Needs: "it waits for init"}
		}, "waiting 0/2 cannot place 2 of g: it waits for init"},
		"batch complete": {func(c *healthCase) {
			c.job.Type, c.job.Status, c.job.StatusReason, c.allocs = berthv1.Job_batch, berthv1.Job_dead, berthv1.JobStatusComplete, nil
		}, "complete 2/2"},
		"batch failed": {func(c *healthCase) {
			c.job.Type, c.job.Status, c.allocs[0].Status = berthv1.Job_batch, berthv1.Job_dead, berthv1.Alloc_complete
			c.fail(1)
		}, "failed 1/2 g[1]: no image"},
		"last run failed": {func(c *healthCase) {
			c.job.Schedule, c.allocs = &berthv1.Schedule{}, nil
			c.others = []*berthv1.Job{{Namespace: "default", Name: "web.1", Parent: "web", Status: berthv1.Job_dead, StatusReason: "it broke"}}
		}, "degraded 0/0 run web.1 failed: it broke"},
	} {
		c, store := newHealthCase(), state.New()
		test.change(c)
		store.Update(1, time.Now(), c.put)
		groups, health := new(healthCache).of(store.View(), c.job)
		if got := formatHealth(health); got != test.want || groups[0].GetReady() != health.GetReady() {
			t.Errorf("%s:\ngot  %s (%d ready in the group)\nwant %s", name, got, groups[0].GetReady(), test.want)
		}
	}
}

// Every interface reports the same health, and follows changes despite the cache.
func TestJobHealthIsServed(t *testing.T) {
	cl := newCluster(t, 1)
	m, c := cl.members[0], newHealthCase()
	cl.fill(c.put)
	m.call(t, "GET", "/v1/jobs", "").contains(t, 200, `"healthy"`)
	c.crash(2, 0)
	cl.fill(func(tx *state.Tx) { tx.PutAlloc(c.allocs[1]) })
	for _, path := range []string{"/v1/jobs?filter=" + urlEscape(`health.state == "crash-looping"`), "/v1/jobs/web/status", "/v1/fleet"} {
		m.call(t, "GET", path, "").contains(t, 200, "g[1]: task t crashed 2 times")
	}
	for _, series := range []string{
		`berth_jobs{health="crash-looping"} 1`, `berth_jobs{health="healthy"} 0`,
		`berth_job_health{health="crash-looping",namespace="default",workload="web"} 1`, `berth_job_instances_ready{namespace="default",workload="web"} 1`,
	} {
		m.call(t, "GET", "/v1/metrics", "").contains(t, 200, series)
	}
	fleet := &berthv1.FleetUsage{}
	if m.api.addJobHealth(fleet, acl.Permissions{}); len(fleet.GetJobs())+len(fleet.GetUnhealthyJobs()) > 0 {
		t.Errorf("a caller without permissions sees %v", fleet)
	}
}

// A blocking query returns when a crash loop ends, although no revision changes.
func TestEndOfCrashLoopWakesQueries(t *testing.T) {
	cl, c := newCluster(t, 1), newHealthCase()
	jobs := berthv1.NewJobServiceClient(cl.members[0].dialed(t))
	c.crash(2, 29*time.Second)
	cl.fill(c.put)
	q := &berthv1.GetJobStatusRequest{Job: "web"}
	s, err := jobs.GetJobStatus(t.Context(), q)
	noError(t, err)
	q.Index, q.Wait = cl.index, durationpb.New(10*time.Minute)
	if s.GetHealth().GetState() != berthv1.JobHealthy { // it is already healthy if the host is very slow
		s, err = jobs.GetJobStatus(t.Context(), q)
		noError(t, err)
	}
	if got := formatHealth(s.GetHealth()); got != "healthy 2/2" {
		t.Errorf("got %s", got)
	}
}

func TestSearch(t *testing.T) {
	c := newCluster(t, 1)
	c.fill(func(tx *state.Tx) { putFleet(tx, 20) })
	for path, want := range map[string]int{
		"allocs?search=0000000A": 1, "allocs?search=N00003": 10, "allocs?search=job00019": 10, "allocs?search=web%5B3%5D": 20,
		"allocs?search=4000-8000": 0, "allocs?search=n00003&job=job00001": 1, "allocs?search=+": 200,
		"jobs?search=B0001": 10, "fleet/nodes?search=id-20": 1, "fleet/nodes?search=0001": 11, "fleet/nodes?search=default": 20,
	} {
		kind, _, _ := strings.Cut(strings.TrimPrefix(path, "fleet/"), "?")
		if items, _ := c.members[0].call(t, "GET", "/v1/"+path, "").want(t, 200)[kind].([]any); len(items) != want {
			t.Errorf("%s: %d items, want %d", path, len(items), want)
		}
	}
}

// BenchmarkJobHealth summarizes 1000 jobs of 10 instances.
func BenchmarkJobHealth(b *testing.B) {
	store := state.New()
	store.Update(1, time.Now(), func(tx *state.Tx) { putFleet(tx, 1000) })
	for _, name := range []string{"changed", "unchanged"} {
		b.Run(name, func(b *testing.B) {
			cache, view := new(healthCache), store.View()
			for b.Loop() {
				if name == "changed" {
					cache = new(healthCache)
				}
				for job := range view.Jobs("", "") {
					cache.of(view, job)
				}
			}
		})
	}
}

func TestHealthHidesOtherNamespaces(t *testing.T) {
	mention := &berthv1.Mention{Namespaces: []string{"rival"}, Anonymous: "cannot place 1 of g: capacity is held for (hidden)"}
	s := &berthv1.JobSummary{Health: &berthv1.JobHealth{Reason: "cannot place 1 of g: capacity is held for rival/secret", ReasonMention: mention}}
	if got := redacted(&call{}, s).GetHealth().GetReason(); got != "cannot place 1 of g: capacity is held for (hidden)" {
		t.Errorf("got %q", got)
	}
}
