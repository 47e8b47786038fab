package autoscale

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
)

// world is a leader with the job web behind a load balancer with replicas on n0 and n1.
type world struct {
	*Autoscaler
	t       *testing.T
	mu      sync.Mutex
	machine *fsm.FSM
	refuse  error
}

func allocID(i int) string { return fmt.Sprintf("00000000-0000-4000-8000-%012d", i) }

func newWorld(t *testing.T, scaling *berthv1.Scaling) *world {
	store := state.New()
	w := &world{t: t, machine: fsm.New(store, func(err error) { t.Error(err) })}
	w.Autoscaler = New(Config{Store: store, Telemetry: telemetry.New(), Scale: w.scale, Log: slog.New(slog.DiscardHandler)})
	w.update(func(tx *state.Tx) {
		tx.PutJob(&berthv1.Job{Namespace: "default", Name: "web", Version: 1, SpecRevision: 1, CreateRevision: 1, Groups: []*berthv1.Group{{
			Name: "g", Count: new(uint32(1)), Scaling: scaling, Services: []*berthv1.Service{{Name: "web"}},
			Tasks: []*berthv1.Task{{Resources: &berthv1.Resources{CpuMilli: 500, MemoryMib: 256}}},
		}}})
		tx.PutJob(&berthv1.Job{Namespace: "default", Name: "proxy", Owner: "load_balancer/www"})
		for i := range 2 {
			tx.PutAlloc(&berthv1.Alloc{Id: allocID(i), Namespace: "default", Job: "proxy", NodeId: fmt.Sprint("n", i), Status: berthv1.Alloc_running})
		}
		tx.PutResource(&berthv1.Resource{
			Kind: traffickind.LoadBalancer.Name, Namespace: "default", Name: "www", Status: &berthv1.ResourceStatus{NodeIds: []string{"n0", "n1"}},
			Spec: resource.Encode(&berthv1.LoadBalancer{Listeners: []*berthv1.Listener{{Routes: []*berthv1.Route{{Service: "web"}}}}}),
		})
	})
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { w.Run(ctx) })
	t.Cleanup(func() { cancel(); wg.Wait() })
	return w
}

func (w *world) update(f func(*state.Tx)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cfg.Store.Update(w.cfg.Store.Revision()+1, time.Now(), f)
}

func (w *world) job() *berthv1.Job { return w.cfg.Store.View().Job("default", "web") }

func (w *world) scale(_ context.Context, job *berthv1.Job, event *berthv1.ScalingEvent) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	event.Namespace, event.Job, event.Previous = job.GetNamespace(), job.GetName(), job.GetGroups()[0].GetCount()
	data, err := fsm.Encode(fsm.NewEntry(time.Now(), func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_GroupScaled{GroupScaled: &berthv1.GroupScaled{Event: event, SpecRevision: job.GetSpecRevision()}}
	}))
	if err = errors.Join(err, w.refuse); err != nil {
		return err
	}
	return w.machine.Apply(&raft.Log{Index: w.cfg.Store.Revision() + 1, Data: data}).(fsm.Result).Err
}

func (w *world) report(replica int, urgent bool, t *berthv1.ServiceTraffic) {
	t.ReplicaId, t.Namespace, t.LoadBalancer, t.Service = allocID(replica), "default", "www", "web"
	w.cfg.Telemetry.Record(w.cfg.Store.View(), time.Now(), &berthv1.UsageReport{NodeId: fmt.Sprint("n", replica), Urgent: urgent, Traffic: []*berthv1.ServiceTraffic{t}})
	synctest.Wait()
}

// serve reports every second. Each rate is that of one replica.
func (w *world) serve(d time.Duration, rates ...uint64) {
	for range d / time.Second {
		time.Sleep(time.Second)
		for i, rate := range rates {
			w.report(i, false, &berthv1.ServiceTraffic{Period: durationpb.New(time.Second), Requests: rate})
		}
	}
}

func (w *world) want(count, standby uint32, reason string) {
	w.t.Helper()
	synctest.Wait()
	g, d := w.job().GetGroups()[0], w.Decisions(w.job())[0]
	if g.GetCount() != count || g.DesiredStandby() != standby || !strings.Contains(d.GetReason(), reason) {
		w.t.Fatalf("%d instances and %d on standby, want %d and %d (%s); decision: %v", g.GetCount(), g.DesiredStandby(), count, standby, reason, d)
	}
}

func (w *world) metric(name string) float64 {
	w.t.Helper()
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(w.Autoscaler)
	families, err := registry.Gather()
	for _, f := range families {
		if f.GetName() == "berth_autoscaler_"+name {
			return f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	w.t.Fatalf("no metric %s; error: %v", name, err)
	return 0
}

func byRequests() *berthv1.Scaling {
	return &berthv1.Scaling{
		Max: 10, Targets: []*berthv1.ScalingTarget{{Metric: "requests", PerInstance: 50}},
		IdleAfter: durationpb.New(time.Minute), StopAfter: durationpb.New(10 * time.Minute),
	}
}

func TestStartupIsNotIdleTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, byRequests())
		put := func(status berthv1.Alloc_Status, ready bool) {
			w.update(func(tx *state.Tx) {
				tx.PutAlloc(&berthv1.Alloc{Id: allocID(9), Namespace: "default", Job: "web", Group: "g", NodeId: "n0", Status: status})
				tx.SetServices(allocID(9), []*berthv1.ServiceInstance{{Service: "web", Ready: ready}})
			})
		}
		for _, status := range []berthv1.Alloc_Status{berthv1.Alloc_pending, berthv1.Alloc_running} {
			put(status, false)
			w.serve(2*time.Minute, 0, 0)
			w.want(1, 0, "no instance is ready")
		}
		put(berthv1.Alloc_running, true)
		w.serve(55*time.Second, 0, 0)
		w.want(1, 0, "scales to zero after")
		w.serve(10*time.Second, 0, 0)
		w.want(0, 1, "")
	})
}

func TestScaleToZeroAndBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, byRequests())
		w.serve(20*time.Second, 100, 90)
		w.want(4, 0, "fits")
		w.serve(58*time.Second, 0, 0)
		w.want(4, 0, "stabilizing")
		w.serve(5*time.Second, 0, 0)
		w.want(0, 1, "")

		w.report(1, true, &berthv1.ServiceTraffic{Period: durationpb.New(time.Millisecond), Requests: 1})
		w.want(1, 0, "woken") // no time has passed
		w.serve(65*time.Second, 0, 0)
		w.want(0, 1, "standby instances stop in 9m")
		w.serve(10*time.Minute+5*time.Second, 0, 0)
		w.want(0, 0, "no instance runs")

		w.report(0, false, &berthv1.ServiceTraffic{Period: durationpb.New(time.Second), Held: 3})
		w.want(1, 0, "woken")
		for range 300 { // a long request, such as a WebSocket
			time.Sleep(time.Second)
			w.report(0, false, &berthv1.ServiceTraffic{Period: durationpb.New(time.Second), Active: 1})
			w.report(1, false, &berthv1.ServiceTraffic{Period: durationpb.New(time.Second)})
		}
		w.want(1, 0, "scales to zero after")
		if job := w.job(); job.GetVersion() != 1 || job.GetSpecRevision() != 1 {
			t.Errorf("scaling changed the version or the spec revision: %v", job)
		}
	})
}

func TestSilentReplicaIsNotIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, byRequests())
		w.serve(20*time.Second, 10, 180)
		w.serve(20*time.Minute, 0)
		w.want(4, 0, "a replica of load balancer www does not report")
		if w.metric("metrics_missing") != 1 || w.metric("at_max") != 0 {
			t.Error("the metrics do not show the missing replica")
		}
		w.serve(20*time.Second, 900)
		w.want(10, 0, "limited to max 10")
		if w.metric("at_max") != 1 {
			t.Error("at_max is not set")
		}
	})
}

func TestRefusedChangeIsShownAndRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, byRequests())
		w.update(func(*state.Tx) { w.refuse = errors.New("over the limit") })
		w.serve(time.Minute, 100, 100)
		if d := w.Decisions(w.job())[0]; d.GetCount() != 1 || d.GetRefused() != "over the limit" || w.metric("refused") != 1 {
			t.Errorf("decision: %v", d)
		}
		w.update(func(*state.Tx) { w.refuse = nil })
		w.serve(20*time.Second, 100, 100)
		w.want(4, 0, "")
		w.update(func(tx *state.Tx) { tx.DeleteJob("default", "web") })
		w.serve(5*time.Second, 100, 100)
		if len(w.groups)+len(w.byService) > 0 {
			t.Errorf("a deleted job is still tracked: %v, %v", w.groups, w.byService)
		}
	})
}

func TestSharedServiceCountsOnlyOwnRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, byRequests())
		w.update(func(tx *state.Tx) {
			tx.PutAlloc(&berthv1.Alloc{Id: allocID(10), Namespace: "default", Job: "web", Group: "g"})
			tx.PutAlloc(&berthv1.Alloc{Id: allocID(11), Namespace: "default", Job: "other", Group: "g"})
		})
		for range 30 {
			time.Sleep(time.Second)
			w.report(0, false, &berthv1.ServiceTraffic{Period: durationpb.New(time.Second), Requests: 400, Instances: []*berthv1.InstanceTraffic{
				{AllocId: allocID(10), Requests: 100}, {AllocId: allocID(11), Requests: 300},
			}})
		}
		w.want(2, 0, "")
	})
}

func TestStandbyCanariesAndUnreadyInstancesDoNotRaiseTheCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, &berthv1.Scaling{Min: 1, Max: 10, Targets: []*berthv1.ScalingTarget{{Metric: "cpu", Percent: 50}}})
		w.update(func(tx *state.Tx) {
			for i := 10; i < 14; i++ {
				tx.PutAlloc(&berthv1.Alloc{
					Id: allocID(i), Namespace: "default", Job: "web", Group: "g", NodeId: "n0", Status: berthv1.Alloc_running, Standby: i == 11, Canary: i == 12,
				})
			}
			tx.SetServices(allocID(13), []*berthv1.ServiceInstance{{Namespace: "default", Service: "web", AllocId: allocID(13)}})
		})
		sample := func(uptime uint32) {
			r := &berthv1.UsageReport{NodeId: "n0", Period: durationpb.New(5 * time.Second)}
			for i, cpu := range []uint32{200, 500, 500, 500} {
				r.Allocs = append(r.Allocs, &berthv1.AllocSample{AllocId: allocID(10 + i), CpuMilli: cpu, UptimeSeconds: uptime})
			}
			w.cfg.Telemetry.Record(w.cfg.Store.View(), time.Now(), r)
			time.Sleep(5 * time.Second)
		}
		sample(100)
		w.want(1, 0, "")
		sample(400) // the unready instance is overloaded rather than starting
		w.want(3, 0, "")
	})
}

func TestRecommend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.update(func(tx *state.Tx) {
			tx.PutAlloc(&berthv1.Alloc{Id: allocID(10), Namespace: "default", Job: "web", Group: "g", NodeId: "n0"})
		})
		use := func(d time.Duration, cpu uint32, memory uint64) {
			for range d / (10 * time.Second) {
				time.Sleep(10 * time.Second)
				w.cfg.Telemetry.Record(w.cfg.Store.View(), time.Now(), &berthv1.UsageReport{
					NodeId: "n0", Period: durationpb.New(10 * time.Second), Allocs: []*berthv1.AllocSample{{AllocId: allocID(10), CpuMilli: cpu, MemoryMib: memory}},
				})
			}
		}
		use(29*time.Minute, 40, 100)
		if r := w.Recommend(w.job(), time.Now()); r != nil {
			t.Errorf("after 29 minutes: %v", r)
		}
		use(time.Minute, 100, 50)
		use(10*time.Minute, 40, 50)
		if r := w.Recommend(w.job(), time.Now())[0]; r.GetCpuMilli() != 120 || r.GetMemoryMib() != 128 || r.GetPeriod().AsDuration() != 40*time.Minute || r.GetRequestedCpuMilli() != 500 {
			t.Errorf("after 40 minutes: %v", r)
		}
		vm := proto.CloneOf(w.job())
		vm.GetGroups()[0].GetTasks()[0].Driver = "qemu"
		if r := w.Recommend(vm, time.Now())[0]; r.GetMemoryMib() != 128 {
			t.Errorf("a VM that leaves memory untouched: %v", r)
		}
		use(time.Minute, 40, 300)
		if r := w.Recommend(vm, time.Now())[0]; r.GetMemoryMib() != 0 || w.Recommend(w.job(), time.Now())[0].GetMemoryMib() != 368 {
			t.Errorf("a VM that has touched all its memory: %v", r)
		}
	})
}
