package virtual

import (
	"context"
	"time"

	"google.golang.org/grpc"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/inspect"
)

// team is a namespace whose quota is less than its job may request.
const team = "team"

var teamQuota = &berthv1.Quota{Allocs: 5, CpuMilli: 3000}

// The jobs of the random workload together exceed the cluster's capacity, to exercise preemption,
// gang scheduling and the quota.
var workload = map[string]func(*berthv1.Job){
	"low":  func(j *berthv1.Job) { j.Priority = 20; need(j, 1200) },
	"mid":  func(j *berthv1.Job) { j.Priority = 50; need(j, 700) },
	"high": func(j *berthv1.Job) { j.Priority = 80; need(j, 1500) },
	"gang": func(j *berthv1.Job) { j.Priority = 65; need(j, 2000); j.Groups[0].Gang = true },
	"kept": func(j *berthv1.Job) { j.Priority = 50; need(j, 600); j.Namespace = team },
}

// The names of the workload's jobs, in order.
var names = []string{"low", "mid", "high", "gang", "kept"}

func need(j *berthv1.Job, milli uint32) { j.Groups[0].Tasks[0].Resources.CpuMilli = milli }

// job returns the workload job with the given name, or else a plain service.
func job(name string, count int) *berthv1.Job {
	j := service(name, count)
	if modify := workload[name]; modify != nil {
		modify(j)
	}
	return j
}

func (c *cluster) createTeam() {
	c.t.Helper()
	apply := func(ctx context.Context, conn grpc.ClientConnInterface, req *berthv1.SetNamespaceRequest) (*berthv1.Namespace, error) {
		return berthv1.NewNamespaceServiceClient(conn).SetNamespace(ctx, req)
	}
	if _, err := call(c, apply, &berthv1.SetNamespaceRequest{Namespace: &berthv1.Namespace{Name: team, Quota: teamQuota}}); err != nil {
		c.t.Fatal(err)
	}
}

// evictions checks that every preempted allocation had a lower priority than its preemptor. The
// workload's priorities never change.
func (k *checker) evictions(name string, view *inspect.View) {
	k.c.t.Helper()
	for row := range view.AllocRows() {
		if row.Desired() != berthv1.Alloc_evict || k.evicted[row.ID()] {
			continue
		}
		a := row.Alloc()
		k.evicted[row.ID()] = true
		var by *berthv1.Job
		for preemptor := range view.JobsFrom("", "") {
			if preemptor.GetNamespace()+"/"+preemptor.GetName()+"/g" == a.GetPreemptedBy() {
				by = preemptor
			}
		}
		if victim := view.Job(a.GetNamespace(), a.GetJob()); by.GetPriority() <= victim.GetPriority() {
			k.c.t.Fatalf("%s at revision %d: %s (priority %d) was preempted by %q (priority %d)", name, view.Revision(), a.Name(),
				victim.GetPriority(), a.GetPreemptedBy(), by.GetPriority())
		}
	}
}

// quotas checks that the team is within its quota. An allocation whose node has been silent may have been replaced meanwhile.
func (k *checker) quotas(name string, view *inspect.View) {
	k.c.t.Helper()
	allocs, milli := uint64(0), uint64(0)
	for a := range view.AllocRowsByJob(team, "kept") {
		if n := view.Node(a.NodeID()); !a.HoldsGrant() || n.Silent() || n.GetStatusTime().AsTime().After(a.Alloc().GetCreateTime().AsTime()) {
			continue
		}
		allocs++
		for _, t := range a.Assignment().GetTasks() {
			for _, cell := range t.GetCells() {
				milli += uint64(cell.GetCpuMilli())
			}
		}
	}
	if allocs > teamQuota.GetAllocs() || milli > teamQuota.GetCpuMilli() {
		k.c.t.Fatalf("%s at revision %d: the team holds %d allocations and %d millicores", name, view.Revision(), allocs, milli)
	}
	k.full = k.full || milli == teamQuota.GetCpuMilli()
}

// couldPlace returns how many more instances of a job a fresh scheduler would place on the current
// state. A positive result reveals a leaked claim or a blocked job that was never woken.
func couldPlace(view *inspect.View, namespace, name string) (n uint32, err error) {
	outcomes, err := inspect.DryRun(view, view.Job(namespace, name), time.Now())
	for _, o := range outcomes {
		n += o.GetPlaced() + uint32(len(o.GetPreemptions()))
	}
	return n, err
}
