package fsm

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rows"
)

// Each op applies one entry that places 1,000 allocations on distinct nodes, and one with their
// status reports. With -benchtime=1000x the state grows to a million allocations.
func BenchmarkApply(b *testing.B) {
	const nodes, each = 10_000, 1000
	f, store := newTestFSM(b)
	index := uint64(0)
	apply := func(command func(*berthv1.LogEntry)) {
		data, err := Encode(NewEntry(time.Now(), command))
		if err != nil {
			b.Fatal(err)
		}
		index++
		if r := f.apply(index, data); r.Err != nil || len(r.Refused) > 0 {
			b.Fatal(r.Err, r.Refused)
		}
	}
	apply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_ClusterCreated{ClusterCreated: &berthv1.ClusterCreated{ClusterId: "c"}}
	})
	ids := make([]string, nodes)
	for i := range ids {
		ids[i] = fmt.Sprintf("%08d-0000-4000-8000-000000000000", i)
		apply(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_NodeRegistered{NodeRegistered: &berthv1.NodeRegistered{Node: &berthv1.Node{
				Id: ids[i], Name: fmt.Sprint("n", i), Hardware: &berthv1.Hardware{Cells: []*berthv1.Cell{{MemoryMib: 1 << 40}}}}}}
		})
	}
	grant := &berthv1.Assignment{Tasks: []*berthv1.TaskGrant{{Task: "t", Cells: []*berthv1.CellGrant{{MemoryMib: 1}}}}}
	var placing, reporting time.Duration
	for op := range b.N {
		job := fmt.Sprint("job-", op)
		apply(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{Job: &berthv1.Job{Namespace: "default", Name: job, Version: 1}}}
		})
		var base rows.ID
		for i := range base {
			base[i] = byte(rand.Uint32())
		}
		placed, reported, at := rows.NewPlacementWriter(base), &rows.ReportWriter{}, rand.IntN(nodes)
		placed.Cohort(rows.Cohort{Namespace: "default", Job: job, Group: "g", JobVersion: 1})
		var all []rows.ID
		for i := range each {
			all = append(all, placed.Add(ids[(at+i*7)%nodes], uint32(i), grant, nil))
		}
		rand.Shuffle(each, func(i, j int) { all[i], all[j] = all[j], all[i] })
		for _, id := range all {
			reported.AddPlain(id, berthv1.Alloc_running, time.Now().UnixNano())
		}
		began := time.Now()
		apply(func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_Plan{Plan: &berthv1.Plan{Rows: placed.Bytes()}} })
		between := time.Now()
		apply(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_AllocsReported{AllocsReported: &berthv1.AllocsReported{Rows: reported.Bytes()}}
		})
		placing, reporting = placing+between.Sub(began), reporting+time.Since(between)
	}
	if n := store.View().AllocCount(); n != b.N*each {
		b.Fatalf("there are %d allocations", n)
	}
	b.ReportMetric(float64(placing)/float64(b.N*each), "ns/placed")
	b.ReportMetric(float64(reporting)/float64(b.N*each), "ns/reported")
}
