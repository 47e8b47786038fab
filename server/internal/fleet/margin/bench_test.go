package margin

import (
	"context"
	"fmt"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// BenchmarkBurst submits 2,000 jobs to 1,000 hosts that run 20,000. It reports only the time in admission.
func BenchmarkBurst(b *testing.B) {
	const hosts, running, burst = 1000, 20_000, 2000
	constrained := func(job *berthv1.Job) {
		job.Constraints = []*berthv1.Constraint{{Attribute: "node.name", Operator: "!=", Value: "h0"}}
	}
	for _, test := range []struct {
		name    string
		refuses bool
		edit    func(*berthv1.Job)
	}{
		{"warns/batch", false, batchAt(50)},
		{"warns/service", false, func(*berthv1.Job) {}},
		{"warns/constrained", false, constrained},
		{"refuses/batch", true, batchAt(40)},
		{"refuses/service", true, func(*berthv1.Job) {}},
	} {
		b.Run(test.name, func(b *testing.B) {
			p, stored := newPool(b, hosts, 32, test.refuses), 0
			grant := &berthv1.Assignment{Tasks: []*berthv1.TaskGrant{{Task: "t", Cells: []*berthv1.CellGrant{{CpuMilli: 1000, MemoryMib: 64}}}}}
			store := func(tx *state.Tx, job *berthv1.Job) {
				putJob(tx, job, berthv1.Job_running)
				putAlloc(tx, job, 0, hostID(stored%hosts), grant)
				stored++
			}
			p.update(func(tx *state.Tx) {
				for range running {
					store(tx, newJob(fmt.Sprint("j", stored), 1, 1000))
				}
			})
			var first, total time.Duration
			for b.Loop() {
				for range burst {
					ctx, end := context.WithCancel(b.Context())
					job, start := newJob(fmt.Sprint("j", stored), 1, 1000, test.edit), time.Now()
					p.admit(ctx, job)
					if total += time.Since(start); first == 0 {
						first = total
					}
					p.update(func(tx *state.Tx) { store(tx, job) })
					end()
				}
			}
			b.ReportMetric(first.Seconds()*1000, "ms/first")
			b.ReportMetric(total.Seconds()*1000/float64(b.N), "ms/burst")
		})
	}
}
