package bench

import (
	"context"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// BenchmarkRateWhileChecking compares the rate of the control plane with and without a client that asks
// for the failure check five times a second. It reports the medians of three pairs of runs.
func BenchmarkRateWhileChecking(b *testing.B) {
	var rates, perCPU []float64
	checked := map[uint64]bool{}
	poll := func(ctx context.Context, r *run) error {
		conn, err := r.conn(r.addresses[r.leader.Load()])
		for err == nil && delay.Sleep(ctx, 200*time.Millisecond) == nil {
			var report *berthv1.CapacityReport
			if report, err = berthv1.NewCapacityServiceClient(conn).GetCapacity(ctx, &berthv1.GetCapacityRequest{}); err == nil {
				checked[report.GetRevision()] = true
			} else if ctx.Err() != nil {
				return nil
			}
		}
		return err
	}
	for b.Loop() {
		for range 3 {
			var pair [2]*Result
			for i, client := range []*func(context.Context, *run) error{nil, &poll} {
				p := Plane{Servers: 3, Nodes: 1000, Allocs: 200_000, Jobs: 200, Dir: b.TempDir(), Timeout: 5 * time.Minute, Progress: io.Discard, loadOnly: true, client: client}
				var err error
				if pair[i], err = p.Run(b.Context()); err != nil {
					b.Fatal(err)
				}
			}
			rates, perCPU = append(rates, pair[1].AllocsPerSecond/pair[0].AllocsPerSecond), append(perCPU, pair[1].AllocsPerCPUSecond/pair[0].AllocsPerCPUSecond)
		}
	}
	if len(checked) == 0 {
		b.Fatal("no check has finished")
	}
	slices.Sort(rates)
	slices.Sort(perCPU)
	b.ReportMetric(rates[len(rates)/2], "x-without")
	b.ReportMetric(perCPU[len(perCPU)/2], "per-cpu-x-without")
	b.ReportMetric(float64(len(checked)), "checks")
}
