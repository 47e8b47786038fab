package idlegpu

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/workload/workloadkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
)

const (
	period = 5 * time.Second
	// An allocation reports one of these instead of a percentage.
	unmeasured, silent = -1, -2
)

// lab runs the controller on a real FSM, with one node that reports every period.
type lab struct {
	t         *testing.T
	store     *state.Store
	fsm       *fsm.FSM
	telemetry *telemetry.Store
	resign    context.CancelFunc
	percent   map[string]int // by allocation
	// beforeCommit runs before each proposal of the controller. It may be nil.
	beforeCommit func(*berthv1.LogEntry)

	mu sync.Mutex
}

func withLab(t *testing.T, test func(*lab)) {
	synctest.Test(t, func(t *testing.T) {
		l := &lab{t: t, store: state.New(), percent: map[string]int{}}
		l.fsm = fsm.New(l.store, func(err error) { t.Error(err) })
		l.write(func(tx *state.Tx) {
			tx.SetFeatureLevel(4)
			tx.PutNamespace(&berthv1.Namespace{Name: "default"})
			tx.PutNode(&berthv1.Node{Id: "n"})
		})
		l.elect()
		test(l)
	})
}

func (l *lab) elect() {
	if l.resign != nil {
		l.resign()
		synctest.Wait()
	}
	ctx, cancel := context.WithCancel(l.t.Context())
	l.resign, l.telemetry = cancel, telemetry.New()
	go Controller(controllers.Leader{Store: l.store, Propose: l.propose, Log: slog.New(slog.DiscardHandler)}, l.telemetry).Run(ctx)
}

func (l *lab) propose(_ context.Context, e *berthv1.LogEntry) (fsm.Result, error) {
	if l.beforeCommit != nil {
		l.beforeCommit(e)
	}
	data, err := fsm.Encode(e)
	if err != nil {
		return fsm.Result{}, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.fsm.Apply(&raft.Log{Index: l.store.Revision() + 1, Data: data}).(fsm.Result), nil
}

func (l *lab) write(change func(*state.Tx)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.store.Update(l.store.Revision()+1, time.Now(), change)
}

func (l *lab) changePolicy(name string, c *berthv1.ResourceChanged) {
	c.Ref = workloadkind.IdleGPUPolicy.Ref("", name)
	if err := controllers.Commit(l.t.Context(), l.propose, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_ResourceChanged{ResourceChanged: c} }); err != nil {
		l.t.Fatal(err)
	}
}

// policy sets a policy that warns after 10 minutes, and stops after 30.
func (l *lab) policy(name string, modify ...func(*berthv1.IdleGPUPolicy)) {
	spec := &berthv1.IdleGPUPolicy{WarnAfter: durationpb.New(10 * time.Minute), StopAfter: durationpb.New(30 * time.Minute), MaxStops: 2}
	for _, m := range modify {
		m(spec)
	}
	set := &berthv1.ResourceSpecSet{Spec: resource.Encode(spec), Finalizers: workloadkind.IdleGPUPolicy.Controllers}
	l.changePolicy(name, &berthv1.ResourceChanged{Change: &berthv1.ResourceChanged_Set{Set: set}})
}

// run starts a batch job with an allocation for each percentage, and returns the last one.
func (l *lab) run(name string, percents ...int) (id string) {
	l.write(func(tx *state.Tx) {
		tx.PutJob(&berthv1.Job{
			Namespace: "default", Name: name, Version: 1, SpecRevision: tx.Revision(), Type: berthv1.Job_batch, Status: berthv1.Job_running,
			Groups: []*berthv1.Group{{Name: "g", Tasks: []*berthv1.Task{{Resources: &berthv1.Resources{Devices: []*berthv1.DeviceAsk{{Kind: "gpu"}}}}}}},
		})
		for _, percent := range percents {
			id = fmt.Sprintf("%08x-0000-4000-8000-000000000000", len(l.percent)+1)
			l.percent[id] = percent
			tx.PutAlloc(&berthv1.Alloc{
				Id: id, Namespace: "default", Job: name, JobVersion: 1, Group: "g", NodeId: "n", Status: berthv1.Alloc_running,
				Assignment: &berthv1.Assignment{Tasks: []*berthv1.TaskGrant{{Devices: []*berthv1.DeviceGrant{{Kind: "gpu", Id: id, ShareMilli: 1000}}}}},
			})
		}
	})
	return id
}

func (l *lab) change(name string, change func(*berthv1.Job)) {
	l.write(func(tx *state.Tx) {
		job := proto.CloneOf(tx.Job("default", name))
		change(job)
		job.SpecRevision = tx.Revision()
		tx.PutJob(job)
	})
}

// after passes some minutes, and compares the jobs that are warned or stopped.
func (l *lab) after(minutes int, want string) {
	l.t.Helper()
	for range time.Duration(minutes) * time.Minute / period {
		time.Sleep(period)
		synctest.Wait()
		report := &berthv1.UsageReport{NodeId: "n", Period: durationpb.New(period)}
		for id, percent := range l.percent {
			sample := &berthv1.AllocSample{AllocId: id}
			if percent >= 0 {
				sample.GpuPercent = new(uint32(percent))
			}
			if percent != silent {
				report.Allocs = append(report.Allocs, sample)
			}
		}
		l.telemetry.Record(l.store.View(), time.Now(), report)
	}
	var got []string
	for job := range l.store.View().Jobs("", "") {
		switch idle := job.GetIdleGpus(); {
		case job.GetStopped():
			got = append(got, job.GetName()+":stopped")
		case idle.GetStopTime() != nil:
			got = append(got, job.GetName()+":due")
		case idle != nil:
			got = append(got, job.GetName()+":warned")
		}
	}
	if strings.Join(got, " ") != want {
		l.t.Fatalf("the jobs are %v, want %q", got, want)
	}
}

func TestWarnsAndThenStopsOnlyWhollyIdleJobs(t *testing.T) {
	withLab(t, func(l *lab) {
		l.policy("p")
		l.run("idle", 0, 0)
		l.run("busy", 1)
		l.run("one-busy-member", 0, 80, 0)
		l.run("one-silent-member", 0, silent)
		l.run("one-unmeasured-member", unmeasured, 0)
		l.after(9, "")
		l.after(2, "idle:due")
		l.after(18, "idle:due")
		l.after(2, "idle:stopped")
		l.after(120, "idle:stopped")
		if got := l.store.View().Job("default", "idle").GetIdleGpus().Summary(); !strings.Contains(got, "p stopped the job, because its GPUs were idle for 30m") {
			t.Errorf("reason: %s", got)
		}
	})
}

func TestTheTimeStartsAgain(t *testing.T) {
	for name, percent := range map[string]int{"use": 5, "no utilisation": unmeasured, "no reports": silent, "election": 0} {
		t.Run(name, func(t *testing.T) {
			withLab(t, func(l *lab) {
				l.policy("p")
				id := l.run("j", 0, 0)
				l.after(29, "j:due")
				if l.percent[id] = percent; name == "election" {
					l.elect()
				}
				l.after(1, "")
				l.percent[id] = 0
				l.after(28, "j:due")
				l.after(3, "j:stopped")
			})
		})
	}
}

func TestTheOwnerAlwaysGetsTheNotice(t *testing.T) {
	withLab(t, func(l *lab) {
		l.run("j", 0)
		l.after(60, "")
		l.policy("p", func(p *berthv1.IdleGPUPolicy) { p.StopAfter = nil })
		l.after(60, "j:warned")
		l.policy("p")
		l.after(19, "j:due")
		l.changePolicy("p", &berthv1.ResourceChanged{Change: &berthv1.ResourceChanged_Delete{Delete: true}})
		l.after(5, "")
	})
}

func TestExemptJobs(t *testing.T) {
	withLab(t, func(l *lab) {
		for _, name := range []string{"excluded", "owned", "protected", "service"} {
			l.run(name, 0)
		}
		l.change("owned", func(j *berthv1.Job) { j.Owner = "pack/p" })
		l.change("protected", func(j *berthv1.Job) { j.Protected = true })
		l.change("service", func(j *berthv1.Job) { j.Type = berthv1.Job_service })
		services := func(p *berthv1.IdleGPUPolicy) { p.StopServices, p.MaxStops = true, 10 }
		own := func(p *berthv1.IdleGPUPolicy) {
			p.Namespaces, p.Exclude = []string{"default"}, []string{"default/excluded"}
		}
		l.policy("others", services)
		l.policy("own", own)
		l.after(60, "owned:warned protected:warned service:warned")
		l.policy("own", own, services)
		l.after(21, "owned:warned protected:warned service:stopped")
	})
}

func TestRunsOfAnExcludedJobAreExempt(t *testing.T) {
	withLab(t, func(l *lab) {
		for _, parent := range []string{"excluded", "other"} {
			l.run(parent+"-run", 0)
			l.change(parent+"-run", func(j *berthv1.Job) { j.Parent = parent })
		}
		l.policy("p", func(p *berthv1.IdleGPUPolicy) { p.Exclude = []string{"default/excluded"} })
		l.after(31, "other-run:stopped")
	})
}

func TestManyIdleJobsAreNotStoppedTogether(t *testing.T) {
	withLab(t, func(l *lab) {
		l.policy("p")
		for _, name := range []string{"a", "b", "c"} {
			l.run(name, 0)
		}
		l.after(60, "a:due b:due c:due")
		if r := l.store.View().Resource(workloadkind.IdleGPUPolicy.Ref("", "p")); r.Ready() || !strings.Contains(r.GetStatus().GetReason(), "3 of 3 measured jobs are idle") {
			t.Errorf("status: %v", r.GetStatus())
		}
		for _, name := range []string{"x", "y", "z"} { // so the measurements work
			l.run(name, 90)
		}
		l.after(1, "a:stopped b:stopped c:due")
		// The limit outlasts the stopped jobs and the leader.
		l.write(func(tx *state.Tx) { tx.DeleteJob("default", "a") })
		l.elect()
		l.after(58, "b:stopped c:due")
		l.after(2, "b:stopped c:stopped")
	})
}

func TestAStopChecksItsConditions(t *testing.T) {
	withLab(t, func(l *lab) {
		l.policy("p")
		l.run("a", 0)
		second := l.run("b", 0)
		synctest.Wait()
		l.beforeCommit = func(e *berthv1.LogEntry) {
			if !e.GetJobIdleChanged().GetIdleGpus().GetStopped() {
				return
			}
			// While the first stop is in flight, its job is replaced and the next job becomes busy.
			l.change("a", func(j *berthv1.Job) { j.IdleGpus = nil })
			l.percent[second] = 50
			l.telemetry.Record(l.store.View(), time.Now(), &berthv1.UsageReport{
				NodeId: "n", Period: durationpb.New(period), Allocs: []*berthv1.AllocSample{{AllocId: second, GpuPercent: new(uint32(50))}},
			})
		}
		l.elect() // the controller starts after the hook is set
		l.after(31, "a:due")
	})
}

func TestPollsOnlyWhileAJobHasGPUs(t *testing.T) {
	withLab(t, func(l *lab) {
		l.policy("p")
		again := func() time.Duration {
			r := l.store.View().Resource(workloadkind.IdleGPUPolicy.Ref("", "p"))
			c := &enforcer{Leader: controllers.Leader{Store: l.store}, Telemetry: l.telemetry}
			again, _ := c.apply(t.Context(), r, workloadkind.IdleGPUPolicy.Spec(r), &berthv1.ResourceStatus{})
			return again
		}
		if l.after(3, ""); again() != 0 {
			t.Error("the policy polls without a job")
		}
		if l.run("idle", 0); again() != interval {
			t.Error("the policy does not poll with a job")
		}
		l.after(11, "idle:due") // between two periodic resyncs
	})
}
