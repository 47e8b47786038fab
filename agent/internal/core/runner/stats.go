package runner

import (
	"cmp"
	"context"
	"iter"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/agent/internal/workload/interactive"
	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Stats measures the running tasks of the allocation with this ID or unique prefix. It omits tasks
// that their driver cannot measure, or that exit during the call.
func (m *Manager) Stats(ctx context.Context, prefix string) (*berthv1.AllocStats, error) {
	a, err := m.find(prefix)
	if err != nil {
		return nil, err
	}
	stats := &berthv1.AllocStats{}
	for _, t := range a.tasks {
		d, task, err := m.Running(a.id, t.name)
		if err != nil {
			continue
		}
		stats.Session = cmp.Or(stats.GetSession(), interactive.Status(task))
		reader, ok := drivers.As[drivers.StatsReader](d, drivers.CapStats)
		if !ok {
			continue
		}
		if s, err := reader.Stats(ctx, task.ID); err == nil {
			stats.Tasks = append(stats.Tasks, &berthv1.TaskStats{
				Task: t.name, Time: timestamppb.New(s.Time), CpuTime: durationpb.New(s.CPUTime), MemoryBytes: s.MemoryBytes, Pids: s.PIDs,
			})
		}
	}
	return stats, nil
}

// Allocs returns the node's allocations in no particular order.
func (m *Manager) Allocs() []*berthv1.Alloc {
	all := m.allAllocs()
	allocs := make([]*berthv1.Alloc, len(all))
	for i, a := range all {
		allocs[i] = a.current()
	}
	return allocs
}

// LiveJobs yields the allocations that have not ended, with their jobs.
func (m *Manager) LiveJobs() iter.Seq2[*berthv1.Alloc, *berthv1.Job] {
	return func(yield func(*berthv1.Alloc, *berthv1.Job) bool) {
		for _, a := range m.allAllocs() {
			a.mu.Lock()
			current, job := a.cur, a.job
			a.mu.Unlock()
			if !a.terminal() && !yield(current, job) {
				return
			}
		}
	}
}
