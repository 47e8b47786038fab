package virtual

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/mock"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// TestLimitsUnderFaults repeatedly moves cores between two jobs on each node while leaders and
// agents fail. Tasks must keep running, no driver may give one core to two tasks, and each task
// must eventually get what its job requests.
func TestLimitsUnderFaults(t *testing.T) {
	for seed := range seeds(2) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { resizes(t, uint64(seed)) })
		})
	}
}

func resizes(t *testing.T, seed uint64) {
	const nodes, most = 2, 3 // of a node's 4 cores, one job has 1 and the other has the rest
	rng := rand.New(rand.NewPCG(seed, 5))
	c := newCluster(t, 3, nodes)
	defer c.close()
	k := newChecker(c)
	resize := func(name string, cores int) {
		j := service(name, nodes)
		j.Groups[0].Constraints = []*berthv1.Constraint{{Operator: "distinct_hosts"}}
		j.Groups[0].Tasks[0].Resources = &berthv1.Resources{Cores: uint32(cores), MemoryMib: uint64(64 * (1 + rng.IntN(8)))}
		c.register(j)
		for !c.granted(name) { // the growing job is replaced if the cores are not free yet
			time.Sleep(time.Millisecond)
		}
	}
	fault := func() {
		switch a := c.agents[rng.IntN(nodes)]; rng.IntN(6) {
		case 0:
			c.leader().crash()
		case 1:
			c.isolate(c.leader().name)
		case 2, 3:
			a.crash()
			a.start()
		}
	}
	small, large := "one", "two"
	for range 10 {
		resize(small, 1)
		resize(large, most)
		fault()
		for range 20 {
			time.Sleep(time.Duration(rng.IntN(200)) * time.Millisecond)
			k.check()
			c.checkCoresExclusive()
		}
		c.heal()
		c.waitConverged(map[string]int{small: nodes, large: nodes}, 10*time.Minute)
		c.checkLimits()
		small, large = large, small
	}
	for a := range c.leader().proc.Store().View().Allocs("") {
		// A node whose session was on a partitioned server may be marked down.
		if !a.Wanted() && !stoppedByOutage(a) {
			t.Errorf("%s was stopped: %s", a.Name(), a.GetDesiredReason())
		}
	}
	for _, a := range c.agents {
		for id := range a.host.Grants() {
			if n := a.host.Starts(id); n != 1 {
				t.Errorf("%s was started %d times", id, n)
			}
		}
	}
}

// granted reports whether every instance of a job has the resources of its latest version.
func (c *cluster) granted(name string) bool {
	view, n := c.leader().proc.Store().View(), 0
	for a := range view.AllocRowsByJob("default", name) {
		if a.Wanted() && a.JobVersion() == view.Job("default", name).GetVersion() {
			n++
		}
	}
	return n == len(c.agents)
}

// slowShrinkDriver is a driver that is slow to take cores away.
type slowShrinkDriver struct{ *mock.Driver }

func (d slowShrinkDriver) Update(ctx context.Context, t *drivers.Task) error {
	if t.Stopped {
		return d.Driver.Update(ctx, t)
	}
	cpus, _ := topology.ParseCPUSet(t.Grant.GetCells()[0].GetCpus())
	select {
	case <-time.After(time.Second / time.Duration(1+cpus.Count()*cpus.Count())):
		return d.Driver.Update(ctx, t)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// checkCoresExclusive checks that no driver has given the same core to two tasks.
func (c *cluster) checkCoresExclusive() {
	c.t.Helper()
	for _, a := range c.agents {
		var taken topology.CPUSet
		for id, grant := range a.host.Grants() {
			for _, cell := range grant.GetCells() {
				cpus, err := topology.ParseCPUSet(cell.GetCpus())
				if err != nil || cpus.Overlaps(taken) {
					c.t.Fatalf("on %s, %s has CPUs %s, which overlap another task's (%v): %v", a.name, id, cell.GetCpus(), err, a.host.Grants())
				}
				taken.AddAll(cpus)
			}
		}
	}
}

// checkLimits checks that requests, grants and the drivers' limits agree.
func (c *cluster) checkLimits() {
	c.t.Helper()
	view := c.leader().proc.Store().View()
	for _, a := range c.agents {
		grants := a.host.Grants()
		for alloc := range view.AllocsByNode(a.proc.NodeID()) {
			if !alloc.Wanted() {
				continue
			}
			granted, asked := alloc.GetAssignment().GetTasks()[0], c.newest(alloc.GetJob()).GetGroups()[0].GetTasks()[0].GetResources()
			cell := granted.GetCells()[0]
			cpus, err := topology.ParseCPUSet(cell.GetCpus())
			if known := grants[alloc.GetId()+"/t"]; !proto.Equal(known, granted) || err != nil || cpus.Count() != int(asked.GetCores()) || cell.GetMemoryMib() != asked.GetMemoryMib() {
				c.t.Errorf("%s on %s: requested %v, granted %v, driver has %v", alloc.Name(), a.name, asked, granted, known)
			}
		}
	}
}
