package scheduler

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// gpuCluster has nodes with 8 CPUs, 1000 MiB and 2 GPUs each.
func gpuCluster(t *testing.T, nodes int) *cluster {
	var script []string
	for i := range nodes {
		script = append(script, fmt.Sprintf("node n%d; cell 8x1 1000; device n%[1]d-a gpu; device n%[1]d-b gpu", i))
	}
	return newCluster(t, script...)
}

// own gives a namespace a quota of memory and GPUs. 0 is unlimited.
func (c *cluster) own(namespace string, memory, gpus uint64, borrows bool) {
	c.f.SetQuota(namespace, &berthv1.Quota{MemoryMib: memory, DevicesMilli: map[string]uint64{"gpu": 1000 * gpus}}, noAllocs)
	c.f.SetBorrowing(namespace, borrows)
}

func TestReclaimPrecedesPreemptionByPriority(t *testing.T) {
	c := gpuCluster(t, 3)
	c.own("lender", 0, 2, false)
	c.own("borrower", 0, 2, true)
	c.own("bystander", 0, 2, false)
	c.mustStart("nice ns=bystander prio=10 device=gpu,2", "first ns=borrower prio=50 device=gpu,2", "second ns=borrower prio=40 device=gpu,2")
	for spec, instances := range map[string]int{"device=gpu,2": 1, "device=gpu,1 count=2": 2, "device=gpu,1 count=2 gang": 2} {
		c.wantPreemption("back ns=lender prio=50 "+spec, instances, "second")
		if victims := victimsOf(c.preempt("back ns=lender prio=50 " + spec)); len(victims) != 1 || !victims[0].Reclaimed {
			t.Errorf("%s: the victim is not marked as reclaimed", spec)
		}
	}
}

func TestPriorityCoversWhatReclaimCannot(t *testing.T) {
	c := gpuCluster(t, 4)
	c.own("lender", 0, 4, false)
	c.own("borrower", 0, 2, true)
	c.mustStart("low prio=10 device=gpu,2", "middle prio=20 device=gpu,2", "guest ns=borrower prio=90 device=gpu,2 count=2")
	c.wantPreemption("back ns=lender device=gpu,2 count=2", 2, "guest low")
	c.wantPreemption("back ns=lender device=gpu,2 count=2 gang", 2, "guest low")
}

func TestEachResourceIsReclaimedSeparately(t *testing.T) {
	for _, tc := range []struct {
		name         string
		memory, gpus uint64 // the borrower's quota
		guest, back  string
		reclaimed    bool
	}{
		{"memory borrowed, GPUs wanted", 100, 2, "mem=200 device=gpu,2", "mem=100 device=gpu,2", false},
		{"memory borrowed, both wanted", 100, 2, "mem=900 device=gpu,2", "mem=500 device=gpu,2", false},
		{"memory borrowed and wanted", 100, 2, "mem=900 device=gpu,2", "mem=500", true},
		{"GPUs borrowed, memory wanted", 900, 1, "mem=900 device=gpu,2", "mem=500", false},
		{"GPUs borrowed, both wanted", 900, 1, "mem=900 device=gpu,2", "mem=500 device=gpu,1", true},
		{"memory borrowed, CPUs wanted", 100, 2, "mem=200 cpu=8000", "mem=100 cpu=1000", false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := gpuCluster(t, 1)
			c.own("lender", 1000, 2, false)
			c.own("borrower", tc.memory, tc.gpus, true)
			c.mustStart("guest ns=borrower " + tc.guest)
			for _, gang := range []string{"", " gang"} {
				if ways := c.preempt("back ns=lender " + tc.back + gang); (len(ways) > 0) != tc.reclaimed {
					t.Errorf("%s%s: %d ways", tc.back, gang, len(ways))
				}
			}
		})
	}
}

// If the quotas add up to a full cluster, a lender always gets its quota back, and no namespace
// falls below its own, whatever the priorities.
func TestReclaimLeavesEveryNamespaceItsQuota(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		c, teams := gpuCluster(t, 5), []string{"a", "b", "c"}
		c.own("lender", 0, 4, false)
		held := map[string]int{}
		for _, team := range teams {
			c.own(team, 0, 2, true)
		}
		for i, team := range slices.Concat(teams, teams, rapid.SliceOfN(rapid.SampledFrom(teams), 4, 4).Draw(rt, "borrowers")) {
			c.mustStart(fmt.Sprintf("job%d ns=%s prio=%d device=gpu,1", i, team, rapid.IntRange(1, 100).Draw(rt, "priority")))
			held[team]++
		}
		count := rapid.IntRange(1, 4).Draw(rt, "count")
		ways := c.preempt(fmt.Sprintf("back ns=lender device=gpu,1 count=%d %s", count, rapid.SampledFrom([]string{"", "gang"}).Draw(rt, "gang")))
		if len(ways) != count || len(victimsOf(ways)) != count {
			rt.Fatalf("%d ways and %d victims for %d instances", len(ways), len(victimsOf(ways)), count)
		}
		for _, v := range victimsOf(ways) {
			if held[v.Alloc.GetNamespace()]--; held[v.Alloc.GetNamespace()] < 2 {
				rt.Fatalf("namespace %s is left below its quota", v.Alloc.GetNamespace())
			}
		}
	})
}
