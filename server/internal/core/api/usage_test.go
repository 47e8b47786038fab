package api

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// putFleet stores nodes with 7 grantable threads, 17 GiB and 2 GPUs. Each runs one instance of 10 jobs,
// and each job has 10 instances.
func putFleet(tx *state.Tx, nodes int) {
	grant := &berthv1.Assignment{Tasks: []*berthv1.TaskGrant{{
		Task: "t", Cells: []*berthv1.CellGrant{{CpuMilli: 500, MemoryMib: 1024}},
		Devices: []*berthv1.DeviceGrant{{Id: "gpu0", Kind: "gpu", ShareMilli: 100}},
	}}}
	for i := range nodes {
		tx.PutNode(&berthv1.Node{
			Id: fmt.Sprintf("id-%d", nodes-i), Name: fmt.Sprintf("n%05d", i), Pool: "default", Status: berthv1.Node_ready,
			Hardware: &berthv1.Hardware{
				Cells: []*berthv1.Cell{{
					Cores: []string{"0,4", "1,5", "2,6", "3,7"}, ReservedCpus: "0", MemoryMib: 18 << 10, ReservedMemoryMib: 2 << 10,
					Hugepages: []*berthv1.Hugepages{{SizeKib: 2048, Count: 512}},
				}},
				Devices: []*berthv1.Device{{Id: "gpu0", Kind: "gpu", Healthy: true}, {Id: "gpu1", Kind: "gpu", Healthy: i > 0}},
			},
		})
	}
	for j := range nodes {
		job := fmt.Sprintf("job%05d", j)
		tx.PutJob(&berthv1.Job{Namespace: "default", Name: job, Version: 1, Status: berthv1.Job_running, Groups: []*berthv1.Group{{Name: "web", Count: proto.Uint32(10)}}})
		for i := range 10 {
			n := (j + i) % nodes
			tx.PutAlloc(&berthv1.Alloc{
				Id: fullID(fmt.Sprintf("%08x", j*10+i+1)), Namespace: "default", Job: job, JobVersion: 1, Group: "web", Index: uint32(i),
				NodeId: fmt.Sprintf("id-%d", nodes-n), NodeName: fmt.Sprintf("n%05d", n), Status: berthv1.Alloc_running, Assignment: grant,
			})
		}
	}
}

func (c *cluster) fill(write func(*state.Tx)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.index++
	c.members[0].store.Update(c.index, time.Now(), write)
}

func TestFleetUsage(t *testing.T) {
	c := newCluster(t, 1)
	m := c.members[0]
	c.fill(func(tx *state.Tx) { putFleet(tx, 300) })
	client := berthv1.NewUsageServiceClient(m.dialed(t))
	fleet, err := client.GetFleetUsage(t.Context(), &berthv1.GetFleetUsageRequest{})
	noError(t, err)
	if r := fleet.GetRanges(); len(r) != 150 || r[1].GetFirstName() != "n00002" || r[1].GetLastName() != "n00003" || r[1].GetAllocated().GetCpuMilli() != 10000 {
		t.Errorf("%d ranges, the second is %v", len(r), r[1])
	}

	// A node goes down, one instance fails, and another has failed and was replaced.
	c.fill(func(tx *state.Tx) {
		node := proto.CloneOf(tx.Node("id-1"))
		node.Status = berthv1.Node_down
		tx.PutNode(node)
		for id, next := range map[string]string{"00000001": "", "00000002": fullID("00000003")} {
			alloc := proto.CloneOf(tx.Alloc(fullID(id)))
			alloc.Status, alloc.StatusReason, alloc.NextAlloc = berthv1.Alloc_failed, "exit code 3", next
			tx.PutAlloc(alloc)
		}
	})
	fleet, err = client.GetFleetUsage(t.Context(), &berthv1.GetFleetUsageRequest{})
	noError(t, err)
	const running = 299*10 - 2
	want := &berthv1.FleetUsage{
		Capacity:  &berthv1.ResourceTotals{CpuMilli: 299 * 7000, MemoryMib: 299 * 17 << 10, GpuMilli: 299 * 2000},
		Allocated: &berthv1.ResourceTotals{CpuMilli: running * 500, MemoryMib: running * 1024, GpuMilli: running * 100},
		Nodes:     map[string]uint32{"ready": 299, "down": 1}, Allocs: 2998, UnhealthyDevices: 1,
		Jobs:        map[string]uint32{"healthy": 299, "degraded": 1},
		FailingJobs: []*berthv1.FailingJob{{Namespace: "default", Job: "job00000", Instances: 1, AllocId: fullID("00000001"), Reason: "exit code 3"}},
	}
	if diff := cmp.Diff(want, fleet, protocmp.Transform(), protocmp.IgnoreFields(want, "ranges", "unhealthy_jobs")); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	m.call(t, "GET", "/v1/metrics", "").contains(t, 200, `berth_node_allocated{id="id-300",node="n00000",pool="default",resource="cpu"} 4.5`)
}

func TestNodeSummariesArePagedByName(t *testing.T) {
	c := newCluster(t, 1)
	c.fill(func(tx *state.Tx) { putFleet(tx, 30) })
	client := berthv1.NewUsageServiceClient(c.members[0].dialed(t))
	var names []string
	for q := (&berthv1.ListNodeSummariesRequest{Prefix: "n0001", From: "n00014", Filter: `name != "n00016"`, PageSize: 2}); ; {
		page, err := client.ListNodeSummaries(t.Context(), q)
		noError(t, err)
		for _, n := range page.GetNodes() {
			names = append(names, n.GetName())
		}
		if q.PageToken = page.GetNextPageToken(); q.GetPageToken() == "" {
			break
		}
	}
	if got, want := strings.Join(names, " "), "n00014 n00015 n00017 n00018 n00019"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// BenchmarkConsole loads the console's pages in Chromium, with 100 and with 10,000 nodes. It needs
// `make console`. The state changes before every request, so no response comes from a cache.
func BenchmarkConsole(b *testing.B) {
	cmd := exec.CommandContext(b.Context(), "npx", "playwright", "test", "load.spec.ts")
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = "../../../../ui", os.Environ(), os.Stdout, os.Stderr
	for name, nodes := range map[string]int{"SMALL": 100, "LARGE": 10000} {
		c := newCluster(b, 1)
		c.fill(func(tx *state.Tx) { putFleet(tx, nodes) })
		handler := c.members[0].api.Handler()
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			c.mu.Lock()
			c.fill(func(tx *state.Tx) { tx.PutSchedulerConfig(&berthv1.SchedulerConfig{}) })
			c.mu.Unlock()
			handler.ServeHTTP(w, r)
		}))
		b.Cleanup(server.Close)
		cmd.Env = append(cmd.Env, name+"="+server.URL)
	}
	noError(b, cmd.Run())
	b.ReportMetric(0, "ns/op")
}
