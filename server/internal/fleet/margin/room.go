package margin

import (
	"math"
	"slices"
	"sync"
	"time"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/capacity"
)

// room spares the simulation in pools that are far from losing their margin. It divides each host's free capacity into
// slots for the pool's largest instance. Any instance fills at most one slot, so the pool survives while the slots
// outnumber the instances of its fullest host. That holds only for plain work on hosts that differ in nothing
// but size. It does not know the changes in flight, so it decides warnings and never refusals.
type room struct {
	mu    sync.Mutex
	pools map[string]*survey
}

// survey describes a pool at one moment, and the instances that were admitted since.
type survey struct {
	expires time.Time
	hosts   int
	// free has the free capacity of the hosts that accept any work.
	free []scheduler.Use
	// largest has the maximum of each resource over all instances, and most is the maximum of instances on a host.
	largest scheduler.Use
	most    int
	// special is set if slots do not describe the pool: a service is not plain, hosts differ in kind, memory is
	// overcommitted, or capacity is reserved.
	special  bool
	admitted int
}

// covers reports whether a change certainly leaves the margin as it is, and then counts it.
func (r *room) covers(view *state.View, c change) bool {
	pool := poolName(c.job.GetNodePool())
	if pool == scheduler.AllPools {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.pools[pool]
	if start := time.Now(); s == nil || !start.Before(s.expires) {
		if r.pools == nil || len(r.pools) > maxKept {
			r.pools = map[string]*survey{}
		}
		s = surveyOf(view, pool)
		r.pools[pool], s.expires = s, time.Now().Add(reuseFactor*time.Since(start))
	}
	if s.hosts < 2 { // no host could take over in any case
		return true
	}
	if s.special || !isPlain(c.job) {
		return false
	}
	largest, admitted := s.largest, s.admitted+capacity.Instances(c.job)
	for _, g := range c.job.GetGroups() {
		largest = envelope(largest, useOf(c.job, g))
	}
	// A new instance fills a slot, and may need another one when its host fails.
	if s.spareSlots(largest) < s.most+2*admitted {
		return false
	}
	if !c.dryRun {
		s.largest, s.admitted = largest, admitted
	}
	return true
}

func surveyOf(view *state.View, pool string) *survey {
	s, empty, kinds := &survey{}, scheduler.NewFleet(), map[string]bool{}
	for n := range view.Nodes("") {
		if poolName(n.GetPool()) != pool || n.IsMachine() || n.Silent() {
			continue
		}
		if s.hosts++; n.GetStatus() != berthv1.Node_ready {
			continue
		}
		kinds[kindOf(n)] = true
		var used scheduler.Use
		for row := range view.AllocRowsByNode(n.GetId()) {
			if !row.HoldsGrant() {
				continue
			}
			use, job := scheduler.UseOf(row.Assignment()), view.Job(row.Namespace(), row.Job())
			used.Add(use)
			s.largest = envelope(s.largest, use)
			s.special = s.special || job.GetType() == berthv1.Job_service && !isPlain(job)
		}
		s.most = max(s.most, int(used.Allocs))
		faulty := slices.ContainsFunc(n.GetConditions(), (*berthv1.NodeCondition).GetStopsPlacement)
		if _, err := empty.UpsertNode(n); err != nil || faulty || n.GetEligibility() != berthv1.Node_eligible || len(n.GetTaints()) > 0 {
			continue
		}
		all := empty.Free(n.GetId())
		s.free = append(s.free, scheduler.Use{
			CPUMilli: less(all.CPUMilli, used.CPUMilli), MemoryMiB: less(all.MemoryMiB, used.MemoryMiB), DiskMiB: less(all.DiskMiB, used.DiskMiB),
		})
	}
	s.special = s.special || len(kinds) > 1 || fleetkind.MemoryRatio(view.Resource, pool) > 1 || len(slices.Collect(view.Reservations())) > 0
	return s
}

// kindOf returns a key that is equal for hosts that accept the same plain work.
func kindOf(n *berthv1.Node) string {
	kind := n.GetArch()
	for _, d := range n.GetDrivers() {
		if d.GetHealthy() {
			kind += " " + d.GetName()
		}
	}
	return kind
}

// spareSlots returns the slots of a size that remain if the host with the most of them fails.
func (s *survey) spareSlots(size scheduler.Use) int {
	fit := func(free, need uint64) int {
		if need == 0 {
			return math.MaxInt32
		}
		return int(min(free/need, math.MaxInt32))
	}
	total, most := 0, 0
	for _, free := range s.free {
		slots := min(fit(free.CPUMilli, size.CPUMilli), fit(free.MemoryMiB, size.MemoryMiB), fit(free.DiskMiB, size.DiskMiB))
		total, most = total+slots, max(most, slots)
	}
	return total - most
}

func less(n, by uint64) uint64 { return n - min(n, by) }

func envelope(a, b scheduler.Use) scheduler.Use {
	return scheduler.Use{CPUMilli: max(a.CPUMilli, b.CPUMilli), MemoryMiB: max(a.MemoryMiB, b.MemoryMiB), DiskMiB: max(a.DiskMiB, b.DiskMiB)}
}

// isPlain reports whether a job is a service that needs only shared CPU, memory and disk, on any host.
func isPlain(job *berthv1.Job) bool {
	special := func(t *berthv1.Task) bool {
		r := t.GetResources()
		return r.GetCores() > 0 || len(r.GetDevices())+len(r.GetHugepages()) > 0
	}
	static := func(p *berthv1.Port) bool { return p.GetStatic() != 0 }
	return job.GetType() == berthv1.Job_service && len(job.GetConstraints()) == 0 && !slices.ContainsFunc(job.GetGroups(), func(g *berthv1.Group) bool {
		return job.IsGang(g) || g.GetWholeNode() || g.GetTopology().GetPolicy() == "single" ||
			len(constraintsOf(g))+len(g.GetVolumes())+len(g.GetNetwork().GetAttachments()) > 0 ||
			slices.ContainsFunc(g.GetTasks(), special) || slices.ContainsFunc(g.GetNetwork().GetPorts(), static)
	})
}
