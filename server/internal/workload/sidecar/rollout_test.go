package sidecar

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/workload/workloadkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
)

// cluster is a Writer that changes the store directly.
type cluster struct {
	*state.Store
	mu     sync.Mutex
	refuse atomic.Bool
}

func (c *cluster) write(change func(*state.Tx)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.Update(c.Revision()+1, time.Now(), change)
}

func (c *cluster) putJob(name string) {
	c.write(func(tx *state.Tx) {
		tx.PutJob(&berthv1.Job{Namespace: "default", Name: name, Type: berthv1.Job_service, Version: 1, SpecRevision: tx.Revision(),
			Groups: []*berthv1.Group{{Name: "g", Tasks: []*berthv1.Task{{Name: "main"}}}}})
	})
}

func (c *cluster) putAlloc(job string, version uint64, status berthv1.Alloc_Status) {
	c.write(func(tx *state.Tx) {
		tx.PutAlloc(&berthv1.Alloc{Id: uuid.NewSHA1(uuid.Nil, []byte(job)).String(), Namespace: "default", Job: job, Group: "g", NodeId: "n", JobVersion: version, Status: status})
	})
}

func (c *cluster) UpdateInjected(_ context.Context, job *berthv1.Job, s Source) error {
	if c.refuse.Load() {
		return problem.New(problem.Denied, "", "refused")
	}
	c.write(func(tx *state.Tx) {
		next := proto.CloneOf(job)
		next.Version, next.SpecRevision, next.UpdatedBy, next.SubmitTime = job.GetVersion()+1, tx.Revision(), s.Name, timestamppb.Now()
		next.Groups[0].Tasks = append(next.Groups[0].Tasks[:1], s.Tasks(job, job.Groups[0])...)
		tx.PutJob(next)
	})
	return nil
}

func (*cluster) CheckInjected(context.Context, *berthv1.Job, Source) error { return nil }
func (*cluster) Evaluate(context.Context, *berthv1.Job) error              { return nil }

func (c *cluster) setStatus(_ context.Context, e *berthv1.LogEntry) (fsm.Result, error) {
	c.write(func(tx *state.Tx) {
		r := proto.CloneOf(tx.Resource(e.GetResourceChanged().GetRef()))
		r.Status, r.ModifyRevision = e.GetResourceChanged().GetStatus(), tx.Revision()
		tx.PutResource(r)
	})
	return fsm.Result{}, nil
}

func TestStepInspectsOnlyChangedJobs(t *testing.T) {
	c, inspected := &cluster{Store: state.NewSized(4)}, map[string]bool{}
	set := NewSet("s", []*berthv1.Task{{Name: "logs"}}, nil)
	r := &Rollout{Writer: c, Jobs: &Tracker{}, Source: Source{Name: "s", Tasks: func(job *berthv1.Job, _ *berthv1.Group) Set {
		inspected[job.GetName()] = true
		return set
	}}}
	step := func(want string) {
		t.Helper()
		clear(inspected)
		err := r.Step(t.Context(), c.Store, time.Now())
		if got := fmt.Sprint(slices.Sorted(maps.Keys(inspected)), r.Jobs.in(workloadkind.SidecarBlocked).Len()); err != nil || got != want {
			t.Fatalf("inspected and blocked jobs: got %s, %v; want %s", got, err, want)
		}
	}
	c.putJob("a")
	c.putJob("b")
	step("[a b] 2")
	step("[] 2")
	c.putJob("c")
	step("[c] 3")
	c.putAlloc("a", 1, berthv1.Alloc_running)
	step("[a] 3")
	c.write(func(tx *state.Tx) { tx.PutDeployment(&berthv1.Deployment{Id: "d", Namespace: "default", Job: "b"}) })
	step("[b] 3")
	c.write(func(tx *state.Tx) { tx.DeleteJob("default", "c") })
	step("[] 2")
	for range 5 { // overruns the history
		c.putJob("a")
	}
	step("[a b] 2")
}

func TestControllerWaitsForEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{Store: state.New()}
		c.write(func(tx *state.Tx) {
			tx.PutResource(&berthv1.Resource{Kind: workloadkind.Sidecar.Name, Name: "logs", Generation: 1, Spec: resource.Encode(&berthv1.Sidecar{
				Tasks: []*berthv1.Task{{Name: "logs"}}, ReplaceAllocations: true, MaxParallel: 1, ProgressDeadline: durationpb.New(time.Minute),
			})})
		})
		var runs atomic.Int32
		loop := Controller(controllers.Leader{Store: c.Store, Propose: c.setStatus, Log: slog.New(slog.DiscardHandler)}, c)
		reconcile := loop.Reconcile
		loop.Resync, loop.Reconcile = 0, func(ctx context.Context, key controller.Key) (time.Duration, error) {
			runs.Add(1)
			return reconcile(ctx, key)
		}
		go loop.Run(t.Context())
		after := func(d time.Duration, want string) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			s := workloadkind.SidecarStatus(c.View().Resource(workloadkind.Sidecar.Ref("", "logs")))
			if got := fmt.Sprintf("%s %s, %d blocked", s.GetState(), s.GetProgress(), s.GetBlocked()); got != want {
				t.Fatalf("got %s, want %s", got, want)
			}
		}
		idle := func(want string) {
			t.Helper()
			after(3*idleDelay, want)
			runs.Store(0)
			if after(time.Hour, want); runs.Load() > 0 {
				t.Fatalf("%d steps without a change", runs.Load())
			}
		}
		idle("current 0/0, 0 blocked")
		c.putJob("a")
		c.putAlloc("a", 1, berthv1.Alloc_pending)
		idle("current 0/1, 1 blocked")
		c.refuse.Store(true)
		c.putAlloc("a", 1, berthv1.Alloc_running)
		after(idleDelay, "current 0/1, 1 blocked")
		c.refuse.Store(false)
		after(refusalRetry, "updating 0/1, 0 blocked")
		after(2*time.Minute, "current 0/1, 1 blocked") // the deadline has passed
		c.putAlloc("a", 2, berthv1.Alloc_running)
		idle("current 1/1, 0 blocked")
	})
}
