package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"

	"google.golang.org/grpc"

	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

const contenderSpec = `job "job%d" {
  group "g" {
    network {
      port "p" { static = %d }
    }
    task "t" {
      driver = "mock"
      resources { %s }
    }
  }
}`

// grants runs jobs that contend for ports and cores, and looks for double grants independently of
// the servers' own accounting.
type grants struct {
	jobs []*berthv1.Job

	mu      sync.Mutex
	allocs  map[string]bool
	doubles map[string]bool
}

func newGrants(t *testing.T) *grants {
	g := &grants{allocs: map[string]bool{}, doubles: map[string]bool{}}
	for i := range 6 {
		job, err := jobspec.Parse(fmt.Appendf(nil, contenderSpec, i, 4000+i%3, []string{"cores = 1", "cpu = 0.1"}[i%2]), jobspec.Options{Filename: "job.hcl"})
		must(t, err)
		g.jobs = append(g.jobs, job)
	}
	return g
}

// churn starts or stops a job, then audits the allocations stored on the server.
func (g *grants) churn(ctx context.Context, conn *grpc.ClientConn) (err error) {
	jobs, job := berthv1.NewJobServiceClient(conn), g.jobs[rand.N(len(g.jobs))]
	if rand.N(3) > 0 {
		_, err = jobs.RegisterJob(ctx, &berthv1.RegisterJobRequest{Job: job})
	} else {
		_, err = jobs.StopJob(ctx, &berthv1.StopJobRequest{Job: job.GetName()})
	}
	// One page is one revision of the state.
	resp, listErr := berthv1.NewAllocServiceClient(conn).ListAllocs(ctx, &berthv1.ListAllocsRequest{Stale: true, PageSize: 1000})
	g.audit(resp.GetAllocs())
	return errors.Join(err, listErr)
}

func (g *grants) audit(allocs []*berthv1.Alloc) {
	g.mu.Lock()
	defer g.mu.Unlock()
	holders := map[string]string{}
	for _, a := range allocs {
		if !a.HoldsGrant() {
			continue
		}
		for _, resource := range exclusiveResources(a) {
			if other, held := holders[resource]; held {
				g.doubles[fmt.Sprintf("%s is granted to %s and %s", resource, other, a.GetId())] = true
			}
			holders[resource], g.allocs[a.GetId()] = a.GetId(), true
		}
	}
}

func exclusiveResources(a *berthv1.Alloc) (resources []string) {
	for _, p := range a.GetAssignment().GetPorts() {
		resources = append(resources, fmt.Sprintf("port %d of node %s", p.GetPort(), a.GetNodeId()))
	}
	for _, task := range a.GetAssignment().GetTasks() {
		for _, cell := range task.GetCells() {
			cpus, err := topology.ParseCPUSet(cell.GetCpus())
			if err != nil {
				panic(err)
			}
			for cpu := range cpus.All() {
				resources = append(resources, fmt.Sprintf("CPU %d of node %s", cpu, a.GetNodeId()))
			}
		}
	}
	return resources
}

// observed returns an error until the audit has seen a grant.
func (g *grants) observed() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.allocs) == 0 {
		return errors.New("no allocation holds a grant")
	}
	return nil
}

func TestGrantAudit(t *testing.T) {
	alloc := func(id, cpus string, port uint32) *berthv1.Alloc {
		return &berthv1.Alloc{Id: id, Assignment: &berthv1.Assignment{
			Ports: []*berthv1.PortGrant{{Port: port}}, Tasks: []*berthv1.TaskGrant{{Cells: []*berthv1.CellGrant{{Cpus: cpus}}}}}}
	}
	g := newGrants(t)
	g.audit([]*berthv1.Alloc{alloc("a", "0-1", 80), alloc("b", "1", 81), alloc("c", "", 80), alloc("d", "2", 82)})
	if len(g.doubles) != 2 {
		t.Errorf("found %v, want CPU 1 and port 80", g.doubles)
	}
}
