package dispatch

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestUsageIsForwardedUnderTheSessionsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, servers := newWorld(t)
		own, other := w.dial("s2", testNode("n1")), w.dial("s2", testNode("n2"))
		own.assignments()
		other.assignments()
		w.place("n1", 1)
		id, _ := state.ParseAllocID(allocID(1))
		report := func(c *client, cpu uint32, urgent bool) {
			c.send(&berthv1.AgentMessage{Body: &berthv1.AgentMessage_Usage{Usage: &berthv1.UsageReport{
				NodeId: "n1", Urgent: urgent, Period: durationpb.New(time.Second), Allocs: []*berthv1.AllocSample{{AllocId: allocID(1), CpuMilli: cpu}},
			}}})
		}
		want := func(cpu uint32) {
			t.Helper()
			synctest.Wait()
			if sample, _ := servers["s1"].cfg.Telemetry.Alloc(id, time.Now()); sample.CPUMilli != cpu {
				t.Errorf("the leader has %d millicores, want %d", sample.CPUMilli, cpu)
			}
		}
		report(own, 1, false)
		want(0)
		time.Sleep(usageBatchDelay)
		want(1)
		report(own, 2, true)
		want(2)
		report(other, 3, true)
		want(2)
	})
}

func TestUsageQueueIsBounded(t *testing.T) {
	q := newUsageQueue()
	for range 100 {
		q.add(&berthv1.UsageReport{NodeId: string(make([]byte, maxUsageBatch/3))})
	}
	if batches := q.take(); len(batches) != maxUsageBatches || len(batches[0].GetReports()) != 2 {
		t.Errorf("%d batches, the first with %d reports", len(batches), len(batches[0].GetReports()))
	}
}
