package margin

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/plan"
	"github.com/berthd/berth/server/internal/core/state"
)

// pool is a state with hosts h0, h1 and so on, in which the test stands in for the plan loop.
type pool struct {
	t     testing.TB
	guard *Guard
}

func newPool(t testing.TB, hosts, cores int, refuses bool) *pool {
	p := &pool{t, &Guard{Store: state.New(), Pending: func(*state.View) plan.Hypothesis { return plan.Hypothesis{} }}}
	p.update(func(tx *state.Tx) {
		tx.PutNamespace(&berthv1.Namespace{Name: "default"})
		for i := range hosts {
			cell := &berthv1.Cell{MemoryMib: 1 << 20}
			for core := range cores {
				cell.Cores = append(cell.Cores, fmt.Sprint(core))
			}
			tx.PutNode(&berthv1.Node{
				Id: hostID(i), Name: fmt.Sprint("h", i), Pool: "default", Arch: "amd64", Status: berthv1.Node_ready, Eligibility: berthv1.Node_eligible,
				Drivers: []*berthv1.DriverInfo{{Name: "mock", Healthy: true}}, Hardware: &berthv1.Hardware{DiskMib: 1 << 20, Cells: []*berthv1.Cell{cell}},
			})
		}
		tx.PutResource(&berthv1.Resource{Kind: fleetkind.NodePool.Name, Name: "default", Spec: resource.Encode(&berthv1.NodePoolPolicy{KeepFailureMargin: refuses})})
	})
	return p
}

func hostID(i int) string { return fmt.Sprintf("00000000-0000-4000-8000-%012d", i) }

func (p *pool) view() *state.View { return p.guard.Store.View() }

func (p *pool) update(f func(*state.Tx)) {
	p.guard.Store.Update(p.guard.Store.Revision()+1, time.Now(), f)
}

func newJob(name string, count, milli uint32, edits ...func(*berthv1.Job)) *berthv1.Job {
	job := &berthv1.Job{Name: name, Namespace: "default", NodePool: "default", Priority: 50, Groups: []*berthv1.Group{{
		Name: "g", Count: &count, Tasks: []*berthv1.Task{{Name: "t", Driver: "mock", Resources: &berthv1.Resources{CpuMilli: milli, MemoryMib: 64}}},
	}}}
	for _, edit := range edits {
		edit(job)
	}
	return job
}

func batchAt(priority uint32) func(*berthv1.Job) {
	return func(job *berthv1.Job) { job.Type, job.Priority = berthv1.Job_batch, priority }
}

func pinned(job *berthv1.Job) {
	job.Constraints = []*berthv1.Constraint{{Attribute: "node.name", Operator: "=", Value: "h2"}}
}

// run stores a job and places it, without admission.
func (p *pool) run(job *berthv1.Job) {
	p.t.Helper()
	outcome, err := plan.NewCheck(p.view(), time.Now()).Apply(p.t.Context(), plan.Hypothesis{Jobs: []*berthv1.Job{job}})
	if err != nil {
		p.t.Fatal(err)
	}
	p.update(func(tx *state.Tx) {
		putJob(tx, job, berthv1.Job_running)
		for _, r := range outcome.Restarts {
			putAlloc(tx, job, r.Alloc.GetIndex(), r.Alloc.GetNodeId(), r.Alloc.GetAssignment())
		}
	})
}

func putJob(tx *state.Tx, job *berthv1.Job, status berthv1.Job_Status) {
	job = proto.CloneOf(job)
	job.Version, job.Status, job.SpecRevision, job.ModifyRevision = tx.Job("default", job.GetName()).GetVersion()+1, status, tx.Revision(), tx.Revision()
	tx.PutJob(job)
}

func putAlloc(tx *state.Tx, job *berthv1.Job, index uint32, nodeID string, grant *berthv1.Assignment) {
	tx.PutAlloc(&berthv1.Alloc{
		Id: uuid.NewString(), Namespace: "default", Job: job.GetName(), JobVersion: 1, Group: "g", Index: index,
		NodeId: nodeID, Status: berthv1.Alloc_running, Assignment: grant,
	})
}

// admit returns "ok", or "warned" or "refused" with the text. The request lasts as long as ctx.
func (p *pool) admit(ctx context.Context, job *berthv1.Job, edits ...func(*feature.Submission)) string {
	s := &feature.Submission{Op: feature.OpSubmit, View: p.view(), Job: job}
	for _, edit := range edits {
		edit(s)
	}
	switch err := p.guard.Admit(ctx, s); {
	case problem.Is(err, problem.Exhausted):
		return "refused: " + err.Error()
	case err != nil:
		return "failed: " + err.Error()
	case len(s.Warnings) > 0:
		return "warned: " + strings.Join(s.Warnings, "; ")
	}
	return "ok"
}
