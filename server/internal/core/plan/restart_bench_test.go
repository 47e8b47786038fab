package plan

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/rows"
	"github.com/berthd/berth/server/internal/core/state"
)

// BenchmarkRestart measures restoring a snapshot of up to a million allocations, ten per node, and
// starting a loop on it. Run it with GOGC=400, as servers do.
func BenchmarkRestart(b *testing.B) {
	for _, size := range []struct {
		nodes int
		tasks bool
	}{{10_000, false}, {100_000, false}, {100_000, true}} {
		b.Run(fmt.Sprintf("nodes=%d/tasks=%v", size.nodes, size.tasks), func(b *testing.B) {
			file := largeSnapshot(b, size.nodes, 10*size.nodes, size.tasks)
			b.SetBytes(int64(len(file)))
			phases := []string{"restore", "load"}
			var cpu, wall [2]time.Duration
			for range b.N {
				store := state.New()
				loop := New(Config{Store: store, Logger: slog.New(slog.DiscardHandler)})
				for i, phase := range []func(){
					func() {
						if err := fsm.New(store, func(error) {}).Restore(io.NopCloser(bytes.NewReader(file))); err != nil {
							b.Fatal(err)
						}
					},
					func() { loop.load(store.View()) },
				} {
					before, began := cpuTime(), time.Now()
					phase()
					cpu[i] += cpuTime() - before
					wall[i] += time.Since(began)
				}
				runtime.KeepAlive(loop)
			}
			for i, phase := range phases {
				b.ReportMetric(float64(cpu[i].Milliseconds())/float64(b.N), phase+"-cpu-ms")
				b.ReportMetric(float64(wall[i].Milliseconds())/float64(b.N), phase+"-ms")
			}
		})
	}
}

// largeSnapshot returns the snapshot of a cluster full of small jobs. With tasks, it includes task
// states.
func largeSnapshot(b *testing.B, nodes, allocs int, tasks bool) []byte {
	const entry, ofJob = 64, 1000 // allocations
	store, at := state.New(), timestamppb.New(time.Unix(1e9, 0))
	revision := uint64(0)
	put := func(fn func(tx *state.Tx)) {
		revision++
		store.Update(revision, at.AsTime(), fn)
	}
	on := make([]state.OnNode, nodes)
	for i := range on {
		n := benchNode(i)
		on[i] = state.OnNode{ID: n.GetId(), Name: n.GetName()}
		put(func(tx *state.Tx) { tx.PutNode(n) })
	}
	put(func(tx *state.Tx) { tx.PutNamespace(&berthv1.Namespace{Name: "default"}) })
	grant := &berthv1.Assignment{DiskMib: 1, Tasks: []*berthv1.TaskGrant{{Task: "t", Cells: []*berthv1.CellGrant{{CpuMilli: 10, MemoryMib: 16}}}}}
	eval := ""
	for first := 0; first < allocs; first += entry {
		job := fmt.Sprint("job", first/ofJob)
		put(func(tx *state.Tx) {
			if tx.Job("default", job) == nil {
				spec := newJob(job, ofJob, 10)
				spec.Namespace, spec.Version, eval = "default", 1, uuid.NewString()
				tx.PutJob(spec)
				tx.PutEvaluation(&berthv1.Evaluation{Id: eval, Namespace: "default", Job: job, Status: berthv1.Evaluation_complete, CreateRevision: revision})
			}
			c := tx.NewCohort(rows.Cohort{Namespace: "default", Job: job, JobVersion: 1, Group: "g", EvalID: eval}, at)
			number := c.Grant(grant, "")
			for i := first; i < min(first+entry, allocs); i++ {
				id := state.AllocID(uuid.New())
				c.Place(id, &on[i*7%nodes], uint32(i%ofJob), number, nil)
				row := tx.AllocRowOf(id)
				tx.SetStatus(&row, berthv1.Alloc_running, at.AsTime().UnixNano()+int64(i), at)
				if tasks {
					a := tx.Alloc(id.String())
					a.Tasks = []*berthv1.TaskState{{Task: "t", Phase: berthv1.TaskState_started, StartTime: at, Pid: uint32(i), Events: []*berthv1.TaskEvent{
						{Time: at, Type: "started", Message: "it has the process id 12345"}}}}
					tx.PutAlloc(a)
				}
			}
			c.Close()
		})
	}
	var file bytes.Buffer
	if err := store.View().Write(&file); err != nil {
		b.Fatal(err)
	}
	return file.Bytes()
}

// benchNode is a host of 2 cells with 32 threads each.
func benchNode(i int) *berthv1.Node {
	n := &berthv1.Node{
		Id: uuid.NewString(), Name: fmt.Sprintf("node-%05d", i), Pool: "default", Arch: "amd64", Status: berthv1.Node_ready,
		Attributes: map[string]string{"node.rack": fmt.Sprint("r", i/32), "kernel.name": "linux"},
		Hardware:   &berthv1.Hardware{DiskMib: 4 << 20}, Drivers: []*berthv1.DriverInfo{{Name: "mock", Healthy: true}},
		MinPort: 20000, MaxPort: 32000, Address: "10.0.0.1", Version: "1",
	}
	for id := range uint32(2) {
		c := &berthv1.Cell{Id: id, MemoryMib: 128 << 10, Distances: []uint32{10 + 10*id, 20 - 10*id}}
		for core := range uint32(16) {
			c.Cores = append(c.Cores, fmt.Sprintf("%d,%d", id*16+core, id*16+core+32))
		}
		n.Hardware.Cells = append(n.Hardware.Cells, c)
	}
	return n
}
