package telemetry

import (
	"fmt"
	"math"
	"runtime"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

var (
	epoch = time.Date(2027, 3, 1, 0, 0, 0, 0, time.UTC)
	web   = &berthv1.Job{Namespace: "a", Name: "web", CreateRevision: 1, Groups: []*berthv1.Group{{Name: "g", Services: []*berthv1.Service{{Name: "web"}}}}}
)

func id(i int) string { return fmt.Sprintf("00000000-0000-4000-8000-%012d", i) }

// testView has instances 0 and 1 of web on n1, replica 2 on n2, and allocation 3 of another namespace.
func testView() *state.View {
	store := state.New()
	store.Update(1, epoch, func(tx *state.Tx) {
		tx.PutJob(web)
		tx.PutJob(&berthv1.Job{Namespace: "a", Name: "proxy", Owner: "load_balancer/www"})
		tx.PutAlloc(&berthv1.Alloc{Id: id(0), Namespace: "a", Job: "web", Group: "g", NodeId: "n1"})
		tx.PutAlloc(&berthv1.Alloc{Id: id(1), Namespace: "a", Job: "web", Group: "g", NodeId: "n1"})
		tx.PutAlloc(&berthv1.Alloc{Id: id(2), Namespace: "a", Job: "proxy", NodeId: "n2"})
		tx.PutAlloc(&berthv1.Alloc{Id: id(3), Namespace: "b", Job: "web", NodeId: "n2"})
	})
	return store.View()
}

func traffic(node string, replica int, namespace, lb string) *berthv1.UsageReport {
	return &berthv1.UsageReport{NodeId: node, Traffic: []*berthv1.ServiceTraffic{{
		ReplicaId: id(replica), Namespace: namespace, LoadBalancer: lb, Service: "web", Period: durationpb.New(2 * time.Second), Requests: 20,
		Instances: []*berthv1.InstanceTraffic{{AllocId: id(0), Requests: 10, Errors: 2, Latency: durationpb.New(time.Second)}, {AllocId: id(3), Requests: 10}},
	}}}
}

func TestNodesReportOnlyTheirOwnAllocations(t *testing.T) {
	s, view := New(), testView()
	samples := []*berthv1.AllocSample{{AllocId: id(0), CpuMilli: 5}, {AllocId: id(99)}, {AllocId: "?"}}
	s.Record(view, epoch,
		&berthv1.UsageReport{NodeId: "n2", Period: durationpb.New(time.Second), Allocs: samples},
		&berthv1.UsageReport{NodeId: "n1", Period: durationpb.New(1000 * time.Hour), Allocs: samples},
		traffic("n1", 2, "a", "www"), traffic("n1", 0, "a", "www"), traffic("n2", 2, "b", "www"), traffic("n2", 2, "a", "other"), traffic("n2", 99, "a", "www"))
	if len(s.allocs)+len(s.groups)+len(s.services) > 0 {
		t.Fatalf("stored %v, %v, %v", s.allocs, s.groups, s.services)
	}
	s.Record(view, epoch, &berthv1.UsageReport{NodeId: "n1", Period: durationpb.New(time.Second), Allocs: samples}, traffic("n2", 2, "a", "www"))
	key, _ := state.ParseAllocID(id(0))
	if sample, ok := s.Alloc(key, epoch); !ok || sample.CPUMilli != 5 || sample.GPUPercent >= 0 {
		t.Errorf("sample: %+v, %t", sample, ok)
	}
	if _, ok := s.Alloc(key, epoch.Add(4*time.Second)); ok {
		t.Error("a sample is current after 4 periods")
	}
	if got, known := s.TrafficSince(Service{"a", "web"}, time.Time{}, epoch); !known || len(got.Instances) != 1 || got.Total != (Counts{10, 2, time.Second}) {
		t.Errorf("traffic: %+v, %t", got, known)
	}
	if _, known := s.TrafficSince(Service{"a", "web"}, time.Time{}, epoch.Add(time.Minute)); known {
		t.Error("traffic is known without a current report")
	}
}

func near(got, want float64) bool { return math.Abs(got-want) <= want/100 }

func TestHistory(t *testing.T) {
	s, view, now := archived(t), testView(), epoch.Add(25*time.Second)
	for i := range 30 * time.Hour / (7 * time.Second) { // the period does not divide a step
		now = now.Add(7 * time.Second)
		requests := traffic("n2", 2, "a", "www")
		requests.Traffic[0].Period, requests.Traffic[0].Requests = durationpb.New(7*time.Second), 70
		s.Record(view, now, requests, &berthv1.UsageReport{
			NodeId: "n1", Period: durationpb.New(7 * time.Second), Node: &berthv1.NodeSample{CpuMilli: 900, MemoryMib: 4000},
			Allocs: []*berthv1.AllocSample{{AllocId: id(0), CpuMilli: 100, MemoryMib: 10, GpuPercent: new(uint32(40))}, {AllocId: id(1), CpuMilli: 300, MemoryMib: 30}},
		})
		if i%100 == 0 { // the last minutes stay unsaved
			s.save(now)
		}
	}
	for window, points := range map[time.Duration]int{10 * time.Minute: 11, time.Hour: 61, day: 49} {
		job, node := must(s.JobHistory(web, now, window)), must(s.NodeHistory(n1, now, window))
		if got := [3]int{len(job.Usage[0].Points), len(job.Traffic[0].Points), len(node.Usage[0].Points)}; got != [3]int{points, points, points} {
			t.Fatalf("%s: %v points, want %d", window, got, points)
		}
		for i, p := range job.Usage[0].Points {
			n, r := node.Usage[0].Points[i], job.Traffic[0].Points[i]
			if !near(p.CpuMilli, 400) || !near(p.MemoryMib, 40) || !near(p.Instances, 2) || !near(p.GetGpuPercent(), 40) ||
				!near(n.CpuMilli, 900) || !near(r.RequestsPerSecond, 10) || !near(r.Latency.AsDuration().Seconds(), 0.05) {
				t.Fatalf("%s, point %d: %v, %v, %v", window, i, p, n, r)
			}
		}
	}
	if h := must(s.JobHistory(&berthv1.Job{Namespace: "a", Name: "web", CreateRevision: 9, Groups: web.Groups}, now, time.Hour)); len(h.Usage[0].Points) > 0 {
		t.Error("a new job has the history of a purged one")
	}
	s.prune(now.Add(idleRetention + time.Minute))
	if len(s.allocs)+len(s.nodes)+len(s.groups)+len(s.services) > 0 {
		t.Error("data outlives the retention")
	}
}

func TestCounterKeepsMostOfAnyWindow(t *testing.T) {
	var c counter
	for second := range 7200 {
		now := epoch.Add(time.Duration(second) * time.Second)
		c.add(now, Counts{Requests: 1})
		for _, window := range []int{5, 60, 600, 3600} {
			want := uint64(min(window, second+1))
			if got := c.since(now.Add(-time.Duration(window) * time.Second)).Requests; got > want || got < want/2 {
				t.Fatalf("at %d s: %d requests in the last %d s", second, got, window)
			}
		}
	}
	if len(c.checkpoints) > maxCheckpoints {
		t.Errorf("%d checkpoints", len(c.checkpoints))
	}
}

// BenchmarkRecord records one round of reports from 10,000 nodes with 200,000 allocations in 10,000
// groups, whose histories are full.
func BenchmarkRecord(b *testing.B) {
	const nodes, perNode = 10_000, 20
	store, reports := state.New(), make([]*berthv1.UsageReport, nodes)
	store.Update(1, epoch, func(tx *state.Tx) {
		for n := range reports {
			reports[n] = &berthv1.UsageReport{NodeId: fmt.Sprint("n", n), Period: durationpb.New(10 * time.Second), Node: &berthv1.NodeSample{}}
			for i := range perNode {
				tx.PutAlloc(&berthv1.Alloc{Id: id(n*perNode + i), Namespace: "a", Job: fmt.Sprint("j", (n+i*37)%nodes), Group: "g", NodeId: reports[n].NodeId})
				reports[n].Allocs = append(reports[n].Allocs, &berthv1.AllocSample{AllocId: id(n*perNode + i)})
			}
		}
	})
	heap := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc) / (1 << 20)
	}
	view, s, now := store.View(), New(), epoch
	before := heap()
	for _, step := range []time.Duration{time.Minute, 12 * time.Hour, 11 * time.Hour, 50 * time.Minute, 50 * time.Minute} {
		now = now.Add(step)
		s.Record(view, now, reports...)
	}
	used := heap() - before
	for b.Loop() {
		now = now.Add(10 * time.Second)
		s.Record(view, now, reports...)
	}
	b.ReportMetric(used, "MiB")
}

// BenchmarkSave saves one minute of 20,000 series.
func BenchmarkSave(b *testing.B) {
	s, view, now := archived(b), testView(), epoch
	for b.Loop() {
		b.StopTimer()
		now = now.Add(time.Minute)
		for n := range 20_000 {
			s.Record(view, now, &berthv1.UsageReport{NodeId: id(n), Period: durationpb.New(time.Minute), Node: &berthv1.NodeSample{}})
		}
		b.StartTimer()
		if err := s.save(now); err != nil {
			b.Fatal(err)
		}
	}
}
