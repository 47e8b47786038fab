package history

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/history/journal"
)

type (
	replayRequest = berthv1.ReplayHistoryRequest
	addedNodes    = berthv1.ReplayHistoryRequest_AddedNodes
	projectChange = berthv1.ReplayHistoryRequest_ProjectChange
)

func hostWith(id, name string, cpus int) *berthv1.Node {
	cell := &berthv1.Cell{MemoryMib: 1 << 20}
	for i := range cpus {
		cell.Cores = append(cell.Cores, fmt.Sprint(i))
	}
	return &berthv1.Node{
		Id: id, Name: name, Pool: "default", Status: berthv1.Node_ready, Drivers: []*berthv1.DriverInfo{{Name: "exec", Healthy: true}},
		Hardware: &berthv1.Hardware{Cells: []*berthv1.Cell{cell}, DiskMib: 1 << 20},
	}
}

// newReplayLab returns a lab whose node n1 has 4 CPUs.
func newReplayLab(t testing.TB) *lab {
	l := newLab(t)
	l.write(func(tx *state.Tx) {
		tx.PutNode(hostWith("n", "n1", 4))
		tx.PutSchedulerConfig(&berthv1.SchedulerConfig{FairShare: true})
	})
	return l
}

// ask stores a batch job whose instances request CPUs.
func (l *lab) ask(namespace, name string, count, cpus uint32, modify ...func(*berthv1.Job)) {
	l.write(func(tx *state.Tx) {
		task := &berthv1.Task{Name: "t", Driver: "exec", Env: map[string]string{"KEY": "s3cret"}, Resources: &berthv1.Resources{CpuMilli: 1000 * cpus, MemoryMib: 1024}}
		job := &berthv1.Job{
			Namespace: namespace, Name: name, Type: berthv1.Job_batch, Priority: 50, Version: tx.Job(namespace, name).GetVersion() + 1,
			SubmitTime: timestamppb.New(l.now), Groups: []*berthv1.Group{{Name: "g", Count: &count, Tasks: []*berthv1.Task{task}}},
		}
		for _, m := range modify {
			m(job)
		}
		tx.PutJob(job)
	})
}

func asService(j *berthv1.Job) { j.Type = berthv1.Job_service }

// start places an instance on n1.
func (l *lab) start(namespace, job string, index, cpus uint32) string {
	l.allocs++
	id := fmt.Sprintf("%08x-0000-4000-8000-000000000000", l.allocs)
	l.write(func(tx *state.Tx) {
		tx.PutAlloc(&berthv1.Alloc{
			Id: id, Namespace: namespace, Job: job, JobVersion: tx.Job(namespace, job).GetVersion(), Group: "g", Index: index, NodeId: "n", NodeName: "n1",
			Assignment: grant(cpus, 0), CreateTime: timestamppb.New(l.now), CreateRevision: tx.Revision(), ModifyRevision: tx.Revision(),
		})
	})
	return id
}

// run starts an instance, and ends it after some hours.
func (l *lab) run(namespace, job string, index, cpus uint32, hours float64) {
	id := l.start(namespace, job, index, cpus)
	l.pass(hours)
	l.end(id, berthv1.Alloc_complete)
}

// replay replays the time until now, and returns each outcome as "PROJECT STARTED/WAITING/CANCELLED MEAN-WAIT CPU-HOURS".
func (l *lab) replay(q *replayRequest) (lines []string) {
	l.t.Helper()
	q.Until = timestamppb.New(l.now)
	r, err := l.ReplayHistory(as("viewer"), q)
	if err != nil {
		l.t.Fatal(err)
	}
	for _, o := range []*berthv1.ReplayOutcome{r.GetRecorded(), r.GetUnchanged(), r.GetChanged()} {
		var rows []string
		for _, p := range o.GetProjects() {
			name := p.GetNamespace()
			if p.GetNamespaceDeleted() {
				name += "(deleted)"
			}
			rows = append(rows, fmt.Sprintf("%s %d/%d/%d %.1fh %.0f", name, p.GetStarted(), p.GetWaiting(), p.GetCancelled(), p.GetMeanWait().AsDuration().Hours(), p.GetCpuHours()))
		}
		if o != nil {
			lines = append(lines, strings.Join(rows, ", "))
		}
	}
	return lines
}

// expectReplay compares the replay with a change. The one without it must equal what happened.
func (l *lab) expectReplay(q *replayRequest, asItWas string, changed ...string) {
	l.t.Helper()
	l.expect(l.replay(q), append([]string{asItWas, asItWas}, changed...)...)
}

func oneMore() *replayRequest { return &replayRequest{AddNodes: []*addedNodes{{Count: 1, Like: "n1"}}} }

func hoursIn(n float64) *timestamppb.Timestamp {
	return timestamppb.New(epoch.Add(time.Duration(n * float64(time.Hour))))
}

func TestReplayWithOtherNodesQuotasAndWeights(t *testing.T) {
	l := newReplayLab(t)
	l.ask("lab", "array", 4, 1)
	l.ask("shop", "array", 4, 1)
	for round := range uint32(2) {
		var ids []string
		for i := range uint32(2) {
			ids = append(ids, l.start("lab", "array", 2*round+i, 1), l.start("shop", "array", 2*round+i, 1))
		}
		l.pass(2)
		for _, id := range ids {
			l.end(id, berthv1.Alloc_complete)
		}
	}
	l.pass(1)
	const asItWas = "lab 4/0/0 1.0h 8, shop 4/0/0 1.0h 8"
	l.expectReplay(&replayRequest{}, asItWas)
	l.expectReplay(oneMore(), asItWas, "lab 4/0/0 0.0h 8, shop 4/0/0 0.0h 8")
	l.expectReplay(&replayRequest{RemoveNodes: []string{"n1"}}, asItWas, "lab 0/4/0 5.0h 0, shop 0/4/0 5.0h 0")
	l.expectReplay(&replayRequest{Projects: []*projectChange{{Namespace: "shop", Weight: new(uint32(3))}}}, asItWas, "lab 4/0/0 1.5h 8, shop 4/0/0 0.5h 8")
	l.expectReplay(&replayRequest{Projects: []*projectChange{{Namespace: "lab", Quota: &berthv1.Quota{CpuMilli: 1000}}}}, asItWas, "lab 3/1/0 2.8h 5, shop 4/0/0 0.5h 8")
	l.expectReplay(&replayRequest{Since: hoursIn(1)}, "lab 2/0/0 1.0h 6, shop 2/0/0 1.0h 6")
}

func TestReplayOfDependenciesAndCancellations(t *testing.T) {
	l := newReplayLab(t)
	after := func(job string) func(*berthv1.Job) {
		return func(j *berthv1.Job) { j.DependsOn = []*berthv1.Dependency{{Job: job}} }
	}
	l.ask("lab", "first", 1, 4)
	first := l.start("lab", "first", 0, 4)
	l.ask("lab", "second", 1, 4, after("first"))
	l.ask("lab", "on-failure", 1, 4, after("first"))
	l.ask("shop", "impatient", 1, 4)
	l.pass(1)
	l.ask("shop", "impatient", 1, 4, func(j *berthv1.Job) { j.Stopped = true })
	l.pass(1)
	l.end(first, berthv1.Alloc_complete)
	l.finish("lab", "first", "")
	l.finish("lab", "on-failure", "its dependency has succeeded")
	l.run("lab", "second", 0, 4, 1)
	l.pass(1)
	l.expectReplay(oneMore(), "lab 2/0/0 0.0h 12, shop 0/0/1 1.0h 0", "lab 2/0/0 0.0h 12, shop 1/0/0 0.0h 4")
}

func TestReplayOfPreemptionAndMaxParallel(t *testing.T) {
	l := newReplayLab(t)
	l.ask("lab", "array", 2, 4, func(j *berthv1.Job) { j.Groups[0].MaxParallel = 1 })
	victim := l.start("lab", "array", 0, 4)
	l.pass(1)
	l.ask("shop", "urgent", 1, 4, func(j *berthv1.Job) { j.Priority = 90 })
	l.change(victim, func(a *berthv1.Alloc) {
		a.Desired, a.PreemptedBy, a.Status = berthv1.Alloc_evict, "shop/urgent/g", berthv1.Alloc_complete
	})
	l.run("shop", "urgent", 0, 4, 1)
	l.run("lab", "array", 0, 4, 2)
	l.run("lab", "array", 1, 4, 3)
	l.pass(1)
	l.expectReplay(oneMore(), "lab 2/0/0 0.5h 24, shop 1/0/0 0.0h 4", "lab 2/0/0 0.0h 20, shop 1/0/0 0.0h 4")
}

func TestReplayOfServices(t *testing.T) {
	l := newReplayLab(t)
	l.ask("shop", "web", 2, 2, asService)
	l.start("shop", "web", 0, 2)
	second := l.start("shop", "web", 1, 2)
	l.pass(0.01)
	l.ask("lab", "batch", 1, 2)
	l.pass(0.99)
	l.ask("shop", "web", 1, 2, asService)
	l.change(second, func(a *berthv1.Alloc) { a.Desired, a.Status = berthv1.Alloc_stop, berthv1.Alloc_complete })
	l.run("lab", "batch", 0, 2, 1)
	l.pass(2)
	l.ask("shop", "web", 2, 2, asService) // the instance has not waited since it was scaled in
	vm := l.start("shop", "web", 1, 2)
	l.pass(1)
	l.write(func(tx *state.Tx) {
		a := tx.Alloc(vm)
		a.Assignment = &berthv1.Assignment{Stopped: true}
		tx.DeleteAlloc(vm)
		tx.PutAlloc(a)
	})
	l.pass(1)
	l.expectReplay(&replayRequest{}, "lab 1/0/0 1.0h 2, shop 3/0/0 0.0h 16")
	l.expectReplay(&replayRequest{Since: hoursIn(5.001), RemoveNodes: []string{"n"}}, "shop 0/0/0 0.0h 2", "shop 0/1/0 1.0h 0")
}

// setStatus changes the status of n1.
func (l *lab) setStatus(status berthv1.Node_Status) {
	n := hostWith("n", "n1", 4)
	n.Status = status
	l.write(func(tx *state.Tx) { tx.PutNode(n) })
}

// The only node is down for an hour. The replacement of a service waits from the start, and that of a VM from its fence.
func TestReplayOfAFailure(t *testing.T) {
	l := newReplayLab(t)
	lose := func(a *berthv1.Alloc) { a.Desired, a.Status = berthv1.Alloc_stop, berthv1.Alloc_lost }
	l.ask("shop", "web", 1, 2, asService)
	l.ask("lab", "vm", 1, 2, asService, func(j *berthv1.Job) { j.Groups[0].Stateful = &berthv1.Stateful{} })
	web, vm := l.start("shop", "web", 0, 2), l.start("lab", "vm", 0, 2)
	l.pass(1)
	l.setStatus(berthv1.Node_down)
	l.pass(0.02)
	l.change(web, lose)
	l.pass(0.18)
	l.change(vm, lose)
	l.pass(0.8)
	l.setStatus(berthv1.Node_ready)
	l.start("shop", "web", 0, 2)
	l.start("lab", "vm", 0, 2)
	l.pass(1)
	l.expectReplay(&replayRequest{}, "lab 1/0/0 0.8h 4, shop 2/0/0 0.5h 4")
	r, err := l.ReplayHistory(as("viewer"), &replayRequest{Until: timestamppb.New(l.now)})
	for _, o := range []*berthv1.ReplayOutcome{r.GetRecorded(), r.GetUnchanged()} {
		if use := o.GetTotal().GetCpuUtilization(); err != nil || use < 0.99 || use > 1.001 {
			t.Errorf("the use of the CPUs is %.3f (%v), want 1", use, err)
		}
	}
}

// The original continues after a brief outage, so its later successor has not waited since the replacement was stopped.
func TestReplayOfABriefOutage(t *testing.T) {
	l := newReplayLab(t)
	stop := func(a *berthv1.Alloc) { a.Desired, a.Status = berthv1.Alloc_stop, berthv1.Alloc_complete }
	l.write(func(tx *state.Tx) { tx.PutNode(hostWith("spare", "n2", 4)) })
	l.ask("shop", "web", 1, 2, asService)
	original := l.start("shop", "web", 0, 2)
	l.pass(1)
	l.setStatus(berthv1.Node_down)
	replacement := l.start("shop", "web", 0, 2)
	l.pass(0.005)
	l.setStatus(berthv1.Node_ready)
	l.change(replacement, stop)
	l.pass(2)
	l.start("shop", "web", 0, 2)
	l.change(original, stop)
	l.pass(1)
	l.expectReplay(&replayRequest{}, "shop 1/0/0 0.0h 8")
}

func TestReplayTellsNamesakesApart(t *testing.T) {
	l := newReplayLab(t)
	for _, id := range []string{"3", "4"} {
		l.namespace("team", id)
		l.write(func(tx *state.Tx) { tx.PutNode(hostWith("node-"+id, "spare", 4)) })
		l.ask("team", "job", 1, 4)
		l.run("team", "job", 0, 4, 1)
		l.finish("team", "job", "")
		l.pass(0.01)
		l.write(func(tx *state.Tx) { tx.DeleteNode("node-" + id) })
	}
	const asItWas = "team(deleted) 1/0/0 0.0h 4, team 1/0/0 0.0h 4"
	l.expectReplay(&replayRequest{Projects: []*projectChange{{Namespace: "team", Quota: &berthv1.Quota{CpuMilli: 1}}}}, asItWas, "team(deleted) 1/0/0 0.0h 4, team 0/1/0 1.0h 0")
	l.expectReplay(&replayRequest{RemoveNodes: []string{"n1"}}, asItWas, asItWas)
	l.expectReplay(&replayRequest{RemoveNodes: []string{"n1", "spare"}}, asItWas, "team(deleted) 0/1/0 2.0h 0, team 0/1/0 1.0h 0")
}

func TestReplayScalesDefaultQuotasWithTheNodes(t *testing.T) {
	l := newReplayLab(t)
	l.write(func(tx *state.Tx) {
		tx.PutResource(&berthv1.Resource{Kind: "limits", Namespace: "lab", Name: "lab", Spec: resource.Encode(&berthv1.Limits{MaxSharePercent: new(uint32(50))})})
		tx.PutNamespace(&berthv1.Namespace{Name: "lab", Id: "2", DefaultQuota: &berthv1.Quota{CpuMilli: 2000, SharePercent: 50}})
	})
	l.ask("lab", "array", 2, 2)
	l.run("lab", "array", 0, 2, 1)
	l.run("lab", "array", 1, 2, 1)
	l.pass(1)
	l.expectReplay(oneMore(), "lab 2/0/0 0.5h 4", "lab 2/0/0 0.0h 4")
}

// A server that restarts writes a baseline. A replay continues through it, or starts from it.
func TestReplayAcrossABaseline(t *testing.T) {
	l := newReplayLab(t)
	l.ask("lab", "array", 3, 4)
	l.run("lab", "array", 0, 4, 1)
	running := l.start("lab", "array", 1, 4)
	l.pass(1)
	l.cfg.Recorder.Restored(l.Store.View())
	l.write(func(*state.Tx) {})
	l.pass(2)
	l.end(running, berthv1.Alloc_complete)
	l.run("lab", "array", 2, 4, 1)
	l.expectReplay(&replayRequest{}, "lab 3/0/0 1.7h 20")
	l.expectReplay(&replayRequest{Since: hoursIn(3)}, "lab 1/0/0 1.0h 8")
}

func TestTraceHasNoSecrets(t *testing.T) {
	l := newReplayLab(t)
	for driver, fields := range map[string]map[string]any{
		"exec":      {"command": "s3cret", "args": []any{"s3cret"}},
		"plugin":    {"password": "s3cret"},
		"container": {"entrypoint": []any{"s3cret"}, "runtime": "kept"},
		"qemu":      {"cmdline": "s3cret", "cloud_init": map[string]any{"user_data": "s3cret"}, "disks": []any{map[string]any{"image": "https://images.test/a?s3cret"}}},
	} {
		config, err := structpb.NewStruct(fields)
		if err != nil {
			t.Fatal(err)
		}
		l.ask("lab", driver, 1, 1, func(j *berthv1.Job) {
			task := j.Groups[0].Tasks[0]
			j.Payload, task.Driver, task.Config = []byte("s3cret"), driver, config
		})
	}
	l.cfg.Recorder.Restored(l.Store.View())
	l.write(func(*state.Tx) {})
	l.cfg.Recorder.Sync()
	for _, s := range []journal.Stream{journal.Trace, journal.TraceBaselines} {
		var all []byte
		err := l.cfg.Journal.Scan(t.Context(), s, journal.ID{}, func(r journal.Record) bool { all = append(all, r.Value...); return true })
		if err != nil || bytes.Contains(all, []byte("s3cret")) || !bytes.Contains(all, []byte("kept")) {
			t.Errorf("stream %d (%v) has a secret, or lacks the runtime: %q", s, err, all)
		}
	}
}

func TestReplayRefusesTooManyInstances(t *testing.T) {
	l := newReplayLab(t)
	l.ask("lab", "array", 500_001, 1)
	l.pass(1)
	if _, err := l.ReplayHistory(as("viewer"), &replayRequest{Until: hoursIn(1)}); !problem.Is(err, problem.Exhausted) {
		t.Errorf("got %v, want the limit", err)
	}
}

func TestReplayRefusesBadRequests(t *testing.T) {
	l := newReplayLab(t)
	l.pass(1)
	for want, q := range map[string]*replayRequest{
		`no node "gpu9"`:            {AddNodes: []*addedNodes{{Count: 1, Like: "gpu9"}}},
		`no node ""`:                {RemoveNodes: []string{""}},
		"between 1 and 10000":       {AddNodes: []*addedNodes{{Count: 6000, Like: "n1"}, {Count: 6000, Like: "n1"}}},
		`"nope" not found`:          {Projects: []*projectChange{{Namespace: "nope"}}},
		"listed twice":              {Projects: []*projectChange{{Namespace: "lab"}, {Namespace: "lab"}}},
		"weight of project":         {Projects: []*projectChange{{Namespace: "lab", Weight: new(uint32(0))}}},
		"ends before it begins":     {Since: hoursIn(2)},
		"before the history starts": {Until: hoursIn(-1)},
	} {
		q.Until = cmp.Or(q.GetUntil(), hoursIn(1))
		if _, err := l.ReplayHistory(as("viewer"), q); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: got %v, want %s", q, err, want)
		}
	}
	l.replaying.Store(true)
	if _, err := l.ReplayHistory(as("viewer"), &replayRequest{}); !problem.Is(err, problem.Exhausted) {
		t.Errorf("a second replay at a time: %v", err)
	}
}

// BenchmarkReplay replays 100,000 jobs of two projects on 64 nodes with 32 CPUs, without a change and with 4 more nodes.
// They arrive in 30 days, and ask for all of the capacity.
func BenchmarkReplay(b *testing.B) {
	const jobs, nodes, cpus, period = 100_000, 64, 32, 30 * 24 * time.Hour
	l, rng := newReplayLab(b), rand.New(rand.NewPCG(1, 2))
	for i := range nodes {
		l.write(func(tx *state.Tx) { tx.PutNode(hostWith("n"+strings.Repeat("n", i), fmt.Sprint("n", i+1), cpus)) })
	}
	type step struct {
		at time.Duration
		do func()
	}
	var steps []step
	for i := range jobs {
		const meanCPUs = (1 + 2 + 4 + 8 + 16 + 32) / 6.0
		at, size, id := time.Duration(rng.Int64N(int64(period))), uint32(1)<<rng.IntN(6), ""
		runTime := time.Duration(rng.ExpFloat64() * float64(period) * nodes * cpus / jobs / meanCPUs)
		namespace, name := []string{"lab", "shop"}[i%2], fmt.Sprint("job-", i)
		steps = append(steps, step{at, func() {
			l.ask(namespace, name, 1, size, func(j *berthv1.Job) { j.MaxRunTime = durationpb.New(2 * runTime) })
			id = l.start(namespace, name, 0, size)
		}}, step{at + runTime, func() {
			l.end(id, berthv1.Alloc_complete)
			l.write(func(tx *state.Tx) { tx.DeleteAlloc(id); tx.DeleteJob(namespace, name) })
		}})
	}
	slices.SortStableFunc(steps, func(a, b step) int { return cmp.Compare(a.at, b.at) })
	for i, s := range steps {
		l.now = epoch.Add(s.at)
		if s.do(); i%20_000 == 0 {
			_ = l.cfg.Journal.Sync()
		}
	}
	_ = l.cfg.Journal.Sync()
	q := &replayRequest{Since: hoursIn(0), Until: hoursIn(period.Hours()), AddNodes: []*addedNodes{{Count: 4, Like: "n1"}}}
	began := cpuTime()
	for b.Loop() {
		r, err := l.ReplayHistory(as("viewer"), proto.CloneOf(q))
		if total := r.GetUnchanged().GetTotal(); err != nil || total.GetStarted()+total.GetWaiting() != jobs {
			b.Fatal(total, err)
		}
		b.ReportMetric(r.GetUnchanged().GetTotal().GetMeanWait().AsDuration().Hours(), "wait-hours")
	}
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	b.ReportMetric((cpuTime()-began).Seconds()/float64(b.N), "cpu-s/op")
	b.ReportMetric(float64(memory.HeapSys>>20), "heap-MiB")
}
