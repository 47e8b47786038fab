package virtual

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/mock"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// loadedCluster is a cluster whose tasks share a CPU load.
type loadedCluster struct {
	*cluster
	mu    sync.Mutex
	load  int // in millicores
	tasks map[string]drivers.Stats
}

// loadedDriver is the mock driver with other measurements.
type loadedDriver struct {
	*mock.Driver
	c *loadedCluster
}

func (d loadedDriver) Info() drivers.Info {
	info := d.Driver.Info()
	info.Name = "loaded"
	return info
}

func (d loadedDriver) Probe(ctx context.Context) (*berthv1.DriverInfo, error) {
	info, err := d.Driver.Probe(ctx)
	info.Name = "loaded"
	return info, err
}

func (d loadedDriver) Stats(_ context.Context, id string) (*drivers.Stats, error) {
	c, running := d.c, 0
	for _, a := range c.agents {
		running += a.host.Running()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.tasks[id]
	if !s.Time.IsZero() {
		s.CPUTime += time.Since(s.Time) * time.Duration(c.load) / time.Duration(1000*max(running, 1))
	}
	s.Time = time.Now()
	c.tasks[id] = s
	return &s, nil
}

func newLoadedCluster(t *testing.T, servers int) *loadedCluster {
	c := &loadedCluster{cluster: newCluster(t, servers, 2), tasks: map[string]drivers.Stats{}}
	for _, a := range c.agents {
		a.crash()
		a.extra = []drivers.Driver{loadedDriver{mock.New(a.host), c}}
		a.start()
	}
	return c
}

// needs sets a load that needs n instances of autoscaled, and lets time pass.
func (c *loadedCluster) needs(n int, d time.Duration) {
	c.mu.Lock()
	c.load = 50*n - 10
	c.mu.Unlock()
	time.Sleep(d)
}

func (c *loadedCluster) jobs() berthv1.JobServiceClient {
	return berthv1.NewJobServiceClient(c.user[c.anyServer().name])
}

func (c *loadedCluster) want(version uint64, count, running int) {
	c.t.Helper()
	job, n := c.newest("web"), 0
	for _, a := range c.agents {
		n += a.host.Running()
	}
	if job.GetVersion() != version || int(job.Groups[0].GetCount()) != count || n != running {
		events, _ := c.jobs().ListScalingEvents(c.t.Context(), &berthv1.ListScalingEventsRequest{Job: "web"})
		c.t.Fatalf("version %d has count %d and %d tasks, want %d, %d and %d\n%v\n%s",
			job.GetVersion(), job.Groups[0].GetCount(), n, version, count, running, events, c.describe())
	}
}

func autoscaled(release string) *berthv1.Job {
	j := service("web", 1)
	j.Groups[0].Tasks[0].Driver = "loaded"
	j.Groups[0].Tasks[0].Env = map[string]string{"RELEASE": release}
	j.Groups[0].Update = &berthv1.UpdateStrategy{
		Canary: "1", Promote: "manual", AutoRevert: true, MinHealthyTime: durationpb.New(time.Second),
		HealthyDeadline: durationpb.New(10 * time.Second), ProgressDeadline: durationpb.New(20 * time.Second),
	}
	j.Groups[0].Scaling = &berthv1.Scaling{
		Min: 1, Max: 10, Stabilization: durationpb.New(time.Minute), Targets: []*berthv1.ScalingTarget{{Metric: "cpu", Percent: 50}},
	}
	return j
}

func TestAutoscalingKeepsVersionsAndRollouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newLoadedCluster(t, 1), t.Context()
		defer c.close()
		c.register(autoscaled("a"))
		revision := c.newest("web").GetSpecRevision()
		c.needs(3, time.Minute)
		c.want(1, 3, 3)

		if plan, err := c.jobs().PlanJob(ctx, &berthv1.PlanJobRequest{Job: autoscaled("a"), Diff: true}); err != nil || plan.GetChanges() || len(plan.GetDiff()) > 0 {
			t.Fatalf("plan: %v, %v", plan, err)
		}
		r, err := c.jobs().RegisterJob(ctx, &berthv1.RegisterJobRequest{Job: autoscaled("a"), Check: true, CheckRevision: revision})
		if err != nil || !r.GetUnchanged() || !strings.Contains(fmt.Sprint(r.GetWarnings()), "count = 1 is ignored") {
			t.Fatalf("resubmitting: %v, %v", r, err)
		}

		// Scaling leaves a canary alone, and adds instances of the stable version.
		c.register(autoscaled("b"))
		time.Sleep(10 * time.Second)
		c.want(2, 3, 4)
		live := func(version uint64) (ids []string) {
			for a := range c.leader().proc.Store().View().AllocsByJob("default", "web") {
				if a.Wanted() && a.GetJobVersion() == version {
					ids = append(ids, a.GetId())
				}
			}
			return ids
		}
		canary := live(2)
		c.needs(6, 2*time.Minute)
		count := int(c.newest("web").Groups[0].GetCount())
		d := c.leader().proc.Store().View().DeploymentOf("default", "web", 2)
		if count < 5 || !d.Active() || int(d.Groups[0].GetDesired()) != count || !slices.Equal(live(2), canary) || len(live(1)) != count {
			t.Fatalf("count %d; deployment: %v\n%s", count, d, c.describe())
		}
		if _, err := berthv1.NewDeploymentServiceClient(c.user["s1"]).ChangeDeployment(ctx, &berthv1.ChangeDeploymentRequest{
			DeploymentId: d.GetId(), Action: berthv1.DeploymentAction_DEPLOYMENT_ACTION_PROMOTE,
		}); err != nil {
			t.Fatal(err)
		}
		c.needs(7, 3*time.Minute)
		c.want(2, 7, 7)

		// Neither kind of revert restores an old count.
		if _, err := c.jobs().RevertJob(ctx, &berthv1.RevertJobRequest{Job: "web", Version: 1}); err != nil {
			t.Fatal(err)
		}
		if count := c.newest("web").Groups[0].GetCount(); count != 7 { // before the autoscaler could correct it
			t.Fatalf("the revert has set the count to %d, want 7", count)
		}
		time.Sleep(time.Minute)
		c.want(3, 7, 7)
		bad := autoscaled("c")
		bad.Groups[0].Tasks[0].Config.Fields = map[string]*structpb.Value{"start_error": structpb.NewStringValue("broken")}
		c.register(bad)
		c.needs(12, time.Minute) // above max, because the tolerance permits either of two counts near it
		c.want(5, 10, 10)

		c.needs(2, 2*time.Minute)
		c.want(5, 2, 2)
		if r, err := c.jobs().ScaleJob(ctx, &berthv1.ScaleJobRequest{Job: "web", Count: 4}); err != nil || r.GetVersion() != 5 || len(r.GetWarnings()) != 1 {
			t.Fatalf("scaling: %v, %v", r, err)
		}
		if _, err := c.jobs().ScaleJob(ctx, &berthv1.ScaleJobRequest{Job: "web", Count: 11}); !problem.Is(problem.From(err), problem.Invalid) {
			t.Errorf("scaling above max: %v", err)
		}
		time.Sleep(50 * time.Second)
		c.want(5, 4, 4)
		time.Sleep(2 * time.Minute)
		c.want(5, 2, 2)

		protected := autoscaled("a")
		protected.Protected = true
		c.register(protected)
		c.needs(1, 3*time.Minute)
		c.want(6, 2, 2)
		if _, err := c.jobs().ScaleJob(ctx, &berthv1.ScaleJobRequest{Job: "web", Count: 1}); !problem.Is(problem.From(err), problem.Denied) {
			t.Errorf("scaling down a protected job: %v", err)
		}
	})
}

func TestAutoscalingAcrossALeaderChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newLoadedCluster(t, 3), t.Context()
		defer c.close()
		c.register(autoscaled("a"))
		c.needs(4, 2*time.Minute)
		c.want(1, 4, 4)

		revision := c.leader().proc.Store().Revision()
		time.Sleep(2 * time.Minute)
		if now := c.leader().proc.Store().Revision(); now != revision {
			t.Errorf("a steady load wrote %d log entries", now-revision)
		}
		for name, conn := range c.user {
			h, err := berthv1.NewUsageServiceClient(conn).GetJobUsageHistory(ctx, &berthv1.GetJobUsageHistoryRequest{Job: "web"})
			if err != nil {
				t.Fatal(err)
			}
			points := h.GetUsage()[0].GetPoints()
			// The previous minute is incomplete until every node has reported again.
			if p := points[len(points)-3]; p.GetInstances() < 3.9 || p.GetCpuMilli() < 185 || p.GetCpuMilli() > 195 {
				t.Errorf("history through %s: %v", name, h)
			}
		}

		c.needs(1, 45*time.Second)
		c.leader().crash()
		c.leader()
		time.Sleep(55 * time.Second)
		c.want(1, 4, 4)
		time.Sleep(time.Minute)
		c.want(1, 1, 1)
		events, err := c.jobs().ListScalingEvents(ctx, &berthv1.ListScalingEventsRequest{Job: "web"})
		if err != nil || len(events.GetDecisions()) != 1 || !events.GetEvents()[0].GetAutomatic() || events.GetEvents()[0].GetInputs()[0].GetValue() == 0 {
			t.Errorf("events: %v, %v", events, err)
		}
	})
}
