package history

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
)

type report = berthv1.GetUsageReportRequest

func (l *lab) report(ctx context.Context, q *report) *berthv1.UsageAccounting {
	l.t.Helper()
	if q.Until == nil {
		q.Until = timestamppb.New(l.now)
	}
	resp, err := l.GetUsageReport(ctx, q)
	if err != nil {
		l.t.Fatal(err)
	}
	return resp
}

// usage returns the rows of a report that ends with the last entry, as "NAME: HOURS".
func (l *lab) usage(ctx context.Context, q *report) (lines []string) {
	l.t.Helper()
	for _, r := range l.report(ctx, q).GetRows() {
		line := strings.Join(strings.Fields(r.GetNamespace()+" "+r.GetName()+" "+r.GetUser().GetName()), " ")
		if r.GetNamespaceDeleted() {
			line += " (deleted)"
		}
		line += ":"
		for i, value := range []float64{r.GetCpuHours(), r.GetGpuHours(), r.GetStorageGibHours(), r.GetAddressHours(), r.GetCost()} {
			if value != 0 {
				line += fmt.Sprintf(" %.6g %s", value, []string{"CPU", "GPU", "GiB", "IP", "EUR"}[i])
			}
		}
		lines = append(lines, line)
	}
	return lines
}

// The time between two runs of a name is not charged (https://github.com/opencost/opencost/issues/991), and a volume is
// charged once, however many allocations use it (https://github.com/kubecost/kubecost/issues/1690).
func TestUsage(t *testing.T) {
	l := newLab(t)
	l.write(func(tx *state.Tx) {
		tx.PutVolume(&berthv1.Volume{Namespace: "shop", Name: "data", Spec: &berthv1.VolumeSpec{SizeMib: 73 << 10}})
		status := func(s *berthv1.FloatingIPStatus) *berthv1.ResourceStatus {
			return &berthv1.ResourceStatus{Details: resource.Encode(s)}
		}
		tx.PutResource(&berthv1.Resource{Kind: "floating_ip", Namespace: "shop", Name: "ip", CreatedBy: bob, Status: status(&berthv1.FloatingIPStatus{Address: "203.0.113.5"})})
		tx.PutResource(&berthv1.Resource{Kind: "floating_ip", Namespace: "shop", Name: "v6", Status: status(&berthv1.FloatingIPStatus{Address: "2001:db8::5"})})
	})
	run := func(by *berthv1.Author, hours float64, end berthv1.Alloc_Status) {
		l.by = by
		l.submit("shop", "train", nil)
		g := grant(2, 1)
		g.Volumes = []*berthv1.VolumeGrant{{Namespace: "shop", Name: "data"}}
		ids := []string{l.place("shop", "train", g), l.place("shop", "train", g)}
		l.pass(hours)
		l.end(ids[0], end)
		l.end(ids[1], end)
	}
	run(alice, 1, berthv1.Alloc_complete)
	l.pass(4)
	run(bob, 2, berthv1.Alloc_lost) // its node never reports again
	l.submit("lab", "vm", nil)
	vm := l.place("lab", "vm", grant(1, 0))
	l.pass(1)
	l.change(vm, func(a *berthv1.Alloc) { a.Assignment = grant(4, 0) })
	l.pass(1)
	l.change(vm, func(a *berthv1.Alloc) { a.Assignment = &berthv1.Assignment{Stopped: true, DiskMib: 10 << 10} })
	l.pass(1)

	all := as("viewer")
	l.expect(l.usage(all, &report{}), "shop: 12 CPU 6 GPU 730 GiB 10 IP", "lab: 5 CPU 10 GiB")
	l.expect(l.usage(all, &report{By: "user"}), "bob: 13 CPU 4 GPU 10 GiB 10 IP", "alice: 4 CPU 2 GPU", ": 730 GiB")
	l.expect(l.usage(as("viewer:shop"), &report{By: "job"}), "shop train bob: 8 CPU 4 GPU", "shop train alice: 4 CPU 2 GPU", "shop data: 730 GiB", "shop ip bob: 10 IP")
	l.expect(l.usage(as("viewer:lab"), &report{By: "user"}), "bob: 5 CPU 10 GiB")
	l.expect(l.usage(all, &report{User: "alice", Since: timestamppb.New(epoch.Add(30 * time.Minute))}), "shop: 2 CPU 1 GPU")
	l.write(func(tx *state.Tx) {
		prices := &berthv1.Prices{CpuHour: 0.5, MemoryGibHour: 100, GpuHour: 1000, StorageGibMonth: 0.25, AddressHour: 2}
		tx.PutResource(&berthv1.Resource{Kind: "prices", Name: "default", Spec: resource.Encode(prices)})
	})
	l.expect(l.usage(all, &report{Namespace: "shop"}), "shop: 12 CPU 6 GPU 730 GiB 10 IP 6626.25 EUR")
	if r := l.report(all, &report{Limit: 1}); len(r.GetRows()) != 1 || r.GetOmittedRows() != 1 || r.GetTotal().GetCpuHours() != 17 {
		t.Error(r)
	}
}

func TestUsageWithWrongClocks(t *testing.T) {
	for name, wrong := range map[string]time.Time{"behind": time.Unix(1000, 0), "ahead": time.Now().AddDate(10, 0, 0)} {
		l := newLab(t)
		l.place("shop", "a", grant(1, 0))
		l.pass(1)
		l.place("shop", "b", grant(1, 0))
		right := l.now
		l.now = wrong
		id := l.place("shop", "c", grant(1, 0))
		l.now = right
		l.pass(1)
		l.end(id, berthv1.Alloc_complete)
		l.pass(1)
		t.Log("a leader's clock is", name)
		l.expect(l.usage(as("viewer"), &report{By: "job", Since: timestamppb.New(epoch)}), "shop a: 3 CPU", "shop b: 2 CPU", "shop c: 1 CPU")
	}
}

// Any period of a random workload is exact, across baselines and restarts.
func TestUsageMatchesModel(t *testing.T) {
	type held struct {
		id       string
		cpus     uint32
		from, to time.Time
	}
	for seed := range uint64(5) {
		l, rng := newLab(t), rand.New(rand.NewPCG(seed, 3))
		var all []*held
		for range 300 {
			if l.pass(rng.Float64() * 10); rng.IntN(40) == 0 {
				l.cfg.Recorder.Restored(l.Store.View())
			}
			if cpus := 1 + rng.Uint32N(8); len(all) == 0 || rng.IntN(2) == 0 {
				all = append(all, &held{id: l.place("shop", fmt.Sprint("j", rng.IntN(5)), grant(cpus, 0)), cpus: cpus, from: l.now})
			} else if h := all[rng.IntN(len(all))]; h.to.IsZero() {
				l.end(h.id, berthv1.Alloc_complete)
				h.to = l.now
			}
		}
		for range 20 {
			since := epoch.Add(time.Duration(rng.Int64N(int64(l.now.Sub(epoch)))) - 100*time.Hour)
			until, want := since.Add(time.Duration(rng.Int64N(int64(1000*time.Hour)))), 0.0
			for _, h := range all {
				length := until.Sub(since)
				if !h.to.IsZero() {
					length = min(length, h.to.Sub(since))
				}
				want += float64(h.cpus) * max(0, length-max(0, h.from.Sub(since))).Hours()
			}
			if got := l.report(as("viewer"), &report{Since: timestamppb.New(since), Until: timestamppb.New(until)}).GetTotal().GetCpuHours(); math.Abs(got-want) > 1e-6 {
				t.Errorf("seed %d, %v to %v: %f CPU-hours, want %f", seed, since, until, got, want)
			}
		}
	}
}

func TestIdleGPUs(t *testing.T) {
	l := newLab(t)
	const hour = 3600
	tally := &tally{by: byJob, rows: map[rowKey]*berthv1.UsageRow{}, measured: measurementsOf([]telemetry.Used{
		// Half of the time was measured, at 25%.
		{Group: telemetry.Group{Namespace: "shop", Job: "notebook"}, JobCreated: 7, CPUMilliSeconds: 2000 * hour, GPUSeconds: 5 * hour, GPUPercentSeconds: 125 * hour},
		{Group: telemetry.Group{Namespace: "shop", Job: "busy"}, JobCreated: 8, GPUSeconds: 10 * hour, GPUPercentSeconds: 1000 * hour},
		{Group: telemetry.Group{Namespace: "shop", Job: "unknown"}, JobCreated: 5, GPUSeconds: 10 * hour}, // an earlier job of that name
	})}
	tally.reader, _ = l.reader(as("viewer"), "")
	for name, created := range map[string]uint64{"notebook": 7, "busy": 8, "unknown": 9} {
		h := &berthv1.Holdings_Holding{Namespace: "shop", NamespaceId: "1", Kind: "job", Name: name, Created: created, CpuMilli: 1000, GpuMilli: 4000, GpuAllocs: 1}
		tally.charge(h, 10, 10*time.Hour)
	}
	tally.measured.apportion()
	all, idle := &berthv1.UsageAccounting{}, &berthv1.UsageAccounting{}
	tally.fill(all, &report{})
	tally.fill(idle, &report{IdleGpus: true})
	if r := idle.GetRows(); len(r) != 1 || r[0].GetGpuHours() != 40 || r[0].GetIdleGpuHours() != 15 || r[0].GetUsedGpuHours() != 5 || r[0].GetUsedCpuHours() != 2 {
		t.Error(idle)
	}
	if unknown := all.GetRows()[2]; unknown.GetName() != "unknown" || unknown.IdleGpuHours != nil || all.GetTotal().GetUsedGpuHours() != 45 {
		t.Error(all)
	}
}

// A volume is charged once at each size, and not after its deletion (https://github.com/apache/cloudstack/issues/6717). Its
// successor inherits no measurements, and neither does a job with its name.
func TestUsedStorage(t *testing.T) {
	l := newLab(t)
	l.now = time.Now().Add(-50 * time.Minute).Truncate(time.Minute)
	since := timestamppb.New(l.now)
	hold := func(v *berthv1.Volume, sizeGiB, usedGiB uint64) {
		l.write(func(tx *state.Tx) {
			v.CreateRevision = cmp.Or(v.GetCreateRevision(), tx.Revision())
			v.Spec = &berthv1.VolumeSpec{SizeMib: sizeGiB << 10}
			tx.PutVolume(proto.CloneOf(v))
		})
		l.Telemetry.RecordVolume(v, l.now, 0)
		for range 12 {
			l.now = l.now.Add(time.Minute)
			l.Telemetry.RecordVolume(v, l.now, usedGiB<<10)
		}
	}
	old, next := &berthv1.Volume{Namespace: "shop", Name: "data"}, &berthv1.Volume{Namespace: "shop", Name: "data"}
	l.submit("shop", "data", nil)
	l.place("shop", "data", &berthv1.Assignment{DiskMib: 5 << 10})
	hold(old, 10, 5)
	hold(old, 20, 15)
	l.write(func(tx *state.Tx) { tx.DeleteVolume(old) })
	l.write(func(tx *state.Tx) { tx.DeleteNamespace("shop") })
	l.namespace("shop", "3")
	hold(next, 100, 1)
	l.write(func(tx *state.Tx) { tx.DeleteVolume(next) })
	l.pass(0.2)
	rows := func(ctx context.Context) (lines []string) {
		resp := l.report(ctx, &report{By: byJob, Since: since})
		for _, r := range append(resp.GetRows(), resp.GetTotal()) {
			used := "unknown"
			if r.UsedStorageGibHours != nil {
				used = fmt.Sprintf("%.4g", r.GetUsedStorageGibHours())
			}
			lines = append(lines, fmt.Sprintf("%s: %s of %.4g", cmp.Or(r.GetKind(), "total"), used, r.GetStorageGibHours()))
		}
		return lines
	}
	l.expect(rows(as("viewer")), "job: unknown of 4", "volume: 4 of 6", "volume: 0.2 of 20", "total: 4.2 of 30")
	l.expect(rows(as("viewer:shop")), "volume: 0.2 of 20", "total: 0.2 of 20")
}

// A run is charged to its submitter, even if another user created or stopped the job.
func TestStoppedRunKeepsItsUser(t *testing.T) {
	l := newLab(t)
	l.by = alice
	l.submit("shop", "train", nil)
	l.finish("shop", "train", berthv1.JobStatusComplete)
	l.by = bob
	l.submit("shop", "train", nil)
	id := l.place("shop", "train", grant(1, 0))
	l.pass(1)
	l.write(func(tx *state.Tx) {
		job := proto.CloneOf(tx.Job("shop", "train"))
		job.Stopped, job.ModifiedBy = true, &berthv1.Author{Id: "user:3", Name: "carol"}
		tx.PutJob(job)
	})
	l.pass(1)
	l.end(id, berthv1.Alloc_complete)
	l.finish("shop", "train", berthv1.JobStatusComplete)
	l.expect(l.usage(as("viewer"), &report{By: byUser}), "bob: 2 CPU")
	if list, _ := l.ListFinishedJobs(as("viewer"), &berthv1.ListFinishedJobsRequest{User: "bob", Result: "stopped"}); len(list.GetJobs()) != 1 {
		t.Error(list)
	}
}

// month returns a lab in which 1,000 jobs of 20 projects ran n allocations in 30 days. Every placement and every exit has
// its own entry, which is the worst case.
func month(b *testing.B, n int) *lab {
	l, rng := newLab(b), rand.New(rand.NewPCG(1, 1))
	for i := range 1000 {
		if l.by = (&berthv1.Author{Id: fmt.Sprintf("user:%036d", i%50), Name: fmt.Sprint("user", i%50)}); i < 20 {
			l.namespace(fmt.Sprint("project", i), fmt.Sprintf("%036d", i))
		}
		l.submit(fmt.Sprint("project", i%20), fmt.Sprint("job", i), nil)
	}
	l.by = nil
	running, g := make([]string, 1000), grant(2, 1)
	for i := range n {
		l.pass(30 * 24 / float64(n))
		slot, job := &running[rng.IntN(len(running))], rng.IntN(1000)
		if *slot != "" {
			l.write(func(tx *state.Tx) { tx.DeleteAlloc(*slot) })
		}
		if *slot = l.place(fmt.Sprint("project", job%20), fmt.Sprint("job", job), g); i%10_000 == 0 {
			_ = l.cfg.Journal.Sync()
		}
	}
	return l
}

// BenchmarkMonthlyReport compares a report over a million allocations with one over 100,000.
func BenchmarkMonthlyReport(b *testing.B) {
	const most = 1_000_000
	labs := [2]*lab{month(b, most/10), month(b, most)}
	var spent [2]time.Duration
	for _, l := range labs {
		_ = l.cfg.Journal.Sync()
	}
	for b.Loop() {
		for i, l := range labs {
			before := cpuTime()
			if r := l.report(as("viewer"), &report{By: byJob}); len(r.GetRows()) != 1000 {
				b.Fatalf("%d rows", len(r.GetRows()))
			}
			spent[i] += cpuTime() - before
		}
	}
	info, _ := os.Stat(labs[1].cfg.Journal.Config().Path)
	b.ReportMetric(float64(spent[1])/float64(spent[0]), "x-tenth")
	b.ReportMetric(spent[1].Seconds()/float64(b.N), "cpu-s/million")
	b.ReportMetric(float64(info.Size())/most, "disk-B/alloc")
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
