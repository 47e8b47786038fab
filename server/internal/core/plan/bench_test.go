package plan

import (
	"context"
	"fmt"
	"log/slog"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/plan/internal/gc"
	"github.com/berthd/berth/server/internal/core/state"
)

// instantLog is a log without latency, so that only the loop and one FSM are measured.
type instantLog struct{ *cluster }

func (c instantLog) Propose(_ context.Context, entry *berthv1.LogEntry) (fsm.Result, error) {
	data, err := fsm.Encode(entry)
	if err != nil {
		return fsm.Result{}, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.index++
	return c.fsm.Apply(&raft.Log{Index: c.index, Data: data, Type: raft.LogCommand}).(fsm.Result), nil
}

func (c instantLog) Enqueue(ctx context.Context, entry *berthv1.LogEntry) func() (fsm.Result, error) {
	return c.enqueue(func(before <-chan struct{}) (fsm.Result, error) {
		if before != nil {
			<-before
		}
		return c.Propose(ctx, entry)
	})
}

func cpuTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// Each op is one allocation: registered, reconciled, placed, encoded, decoded, applied.
func BenchmarkLoop(b *testing.B) {
	for _, size := range []int{1, 10, 1000, 20_000} {
		b.Run(fmt.Sprintf("nodes=1000/jobsize=%d", size), func(b *testing.B) {
			c := newCluster(b)
			for i := range 1000 {
				c.node(fmt.Sprint("n", i), 256_000, 4<<20)
			}
			jobs := (b.N + size - 1) / size
			loop := New(Config{Store: c.store, Proposer: instantLog{c}, Logger: slog.New(slog.DiscardHandler)})
			ctx, cancel := context.WithCancel(context.Background())
			done := make(chan struct{})
			go func() {
				defer close(done)
				_ = loop.Run(ctx)
			}()
			watch := c.store.Watch(state.Topic{Table: state.TableAllocs})
			b.ResetTimer()
			before := cpuTime()
			for i := range jobs {
				c.register(newJob(fmt.Sprint("job", i), uint32(size), 100))
			}
			for c.store.View().AllocCount() < jobs*size {
				<-watch.C
				watch.Close()
				watch = c.store.Watch(state.Topic{Table: state.TableAllocs})
			}
			b.ReportMetric(float64(cpuTime()-before)/float64(jobs*size), "cpu-ns/alloc")
			b.StopTimer()
			watch.Close()
			cancel()
			<-done
		})
	}
}

// BenchmarkFindGarbage measures the leader's periodic scan of 200,000 running allocations.
func BenchmarkFindGarbage(b *testing.B) {
	s := state.New()
	s.Update(1, time.Now(), func(tx *state.Tx) {
		for j := range 100 {
			name := fmt.Sprintf("job-%d", j)
			tx.PutJob(&berthv1.Job{Namespace: "default", Name: name, Version: 1, Status: berthv1.Job_running})
			for i := range 2000 {
				tx.PutAlloc(&berthv1.Alloc{Id: uuid.NewString(), Namespace: "default", Job: name, JobVersion: 1, Group: "g", Index: uint32(i),
					NodeId: fmt.Sprint("n", i), Status: berthv1.Alloc_running, ModifyTime: timestamppb.New(time.Now())})
			}
		}
	})
	for b.Loop() {
		if g := gc.Find(s.View(), time.Now(), gc.Keep{}.WithDefaults()); len(g.Allocs) > 0 {
			b.Fatalf("collected %v", g.Allocs)
		}
	}
}
