package plan

import (
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/core/state"
)

// occupancy caches the grant holders of each node, which are the candidates for preemption. Callers
// invalidate a node when its allocations change.
type occupancy struct {
	view  func() *state.View
	nodes map[string][]scheduler.Holder
	// holding maps each node that has been queried to the sorted IDs of its grant holders. It is
	// updated rather than invalidated, because a rebuild would scan all of the node's finished
	// allocations.
	holding map[string][]string
	// stopping holds the allocations whose stop is in a log entry in flight. The view still shows
	// them as wanted.
	stopping map[string]bool
	// resizing holds the new grants in flight, which the fleet already uses.
	resizing map[string]*resize
	// earmarks lists by node the successors that capacity is earmarked for.
	earmarks map[string][]*berthv1.Alloc
	// plans lists the plans for failed nodes that rely on exits.
	plans []*restartPlan
}

func newOccupancy(view func() *state.View) *occupancy {
	return &occupancy{
		view: view, nodes: map[string][]scheduler.Holder{}, holding: map[string][]string{}, stopping: map[string]bool{}, earmarks: map[string][]*berthv1.Alloc{},
	}
}

// invalidate drops a node's cached holders.
func (c *occupancy) invalidate(node string) { delete(c.nodes, node) }

// invalidateAll drops the whole cache, after a job spec has changed.
func (c *occupancy) invalidateAll() { clear(c.nodes) }

// markStopping records a stop that is about to be proposed.
func (c *occupancy) markStopping(change *berthv1.AllocChange) {
	if change.Desired == nil {
		return
	}
	if row := c.view().AllocRow(change.GetAllocId()); row.Exists() {
		c.stopping[change.GetAllocId()] = true
		c.invalidate(row.NodeID())
	}
}

// clearStopping clears the stops of a proposal that has committed or failed.
func (c *occupancy) clearStopping(changes []*berthv1.AllocChange) {
	for _, change := range changes {
		if !c.stopping[change.GetAllocId()] {
			continue
		}
		delete(c.stopping, change.GetAllocId())
		if row := c.view().AllocRow(change.GetAllocId()); row.Exists() {
			c.invalidate(row.NodeID())
		}
	}
}

// on returns the grant holders of a node.
func (c *occupancy) on(node string) []scheduler.Holder {
	holders, ok := c.nodes[node]
	if ok {
		return holders
	}
	for _, id := range c.holdingOn(node) {
		if a := c.view().Alloc(id); a != nil && a.HoldsGrant() {
			holders = append(holders, c.holder(a))
		}
	}
	for _, a := range c.earmarks[node] {
		holders = append(holders, c.holder(a))
	}
	c.nodes[node] = holders
	return holders
}

func (c *occupancy) holdingOn(node string) []string {
	ids, ok := c.holding[node]
	if !ok {
		for row := range c.view().AllocRowsByNode(node) {
			if row.HoldsGrant() {
				ids = append(ids, row.ID().String())
			}
		}
		slices.Sort(ids)
		c.holding[node] = ids
	}
	return ids
}

// recordAlloc records a change of an allocation, and whether it now holds its grant.
func (c *occupancy) recordAlloc(row *state.AllocRow, holds bool) {
	node := row.NodeID()
	c.invalidate(node)
	ids, ok := c.holding[node]
	if !ok {
		return
	}
	id := row.ID().String()
	switch i, found := slices.BinarySearch(ids, id); {
	case holds && !found:
		c.holding[node] = slices.Insert(ids, i, id)
	case !holds && found:
		c.holding[node] = slices.Delete(ids, i, i+1)
	}
}

// removeNode drops everything that is cached for a node.
func (c *occupancy) removeNode(node string) {
	c.invalidate(node)
	delete(c.holding, node)
}

func (c *occupancy) holder(a *berthv1.Alloc) scheduler.Holder {
	return c.holderIn(c.view().Job(a.GetNamespace(), a.GetJob()), a)
}

func (c *occupancy) holderIn(job *berthv1.Job, a *berthv1.Alloc) scheduler.Holder {
	h := scheduler.HolderOf(c.resizing[a.GetId()].resized(a), job.GetPriority())
	h.Ending = h.Ending || c.stopping[a.GetId()]
	g := job.GroupNamed(a.GetGroup())
	h.Gang, h.GangSize = gangOf(job, g)
	h.Endless, h.Deadline = endless(job) && !h.Ending, reconcile.Deadline(job, a)
	h.Bounded = bounded(g) && !h.Standby
	h.InGroup(g, job.GetPriority())
	h.Fixed = a.Stopped() || h.Bounded && scheduler.MaxUnavailable(g, 1<<20) == 0
	return h
}

// gangOf returns the name and size of a group's gang, or "" and 1.
func gangOf(job *berthv1.Job, g *berthv1.Group) (name string, size int) {
	switch {
	case job.GetGang():
		for _, sibling := range job.GetGroups() {
			size += scheduler.GroupCount(sibling)
		}
		return job.GetNamespace() + "/" + job.GetName(), size
	case g.GetGang():
		return job.GetNamespace() + "/" + job.GetName() + "/" + g.GetName(), scheduler.GroupCount(g)
	}
	return "", 1
}

// endless reports whether a job's allocations run until they are stopped.
func endless(job *berthv1.Job) bool {
	return job.GetType() == berthv1.Job_service || job.GetType() == berthv1.Job_system
}

// bounded reports whether a group has a disruption budget.
func bounded(g *berthv1.Group) bool {
	text := strings.TrimSpace(g.GetDisruption().GetMaxUnavailable())
	return text != "" && text != "100%"
}

// budget returns how many running instances of a group may be disrupted now. Instances that are
// unavailable for any reason count against the budget.
func (c *occupancy) budget(key scheduler.GroupKey) int {
	job := c.view().Job(key.Namespace, key.Job)
	g := job.GroupNamed(key.Group)
	wanted, up := 0, 0
	for a := range c.view().AllocRowsByJob(key.Namespace, key.Job) {
		if a.Group() == key.Group && a.Wanted() && !a.Terminal() && !a.Canary() && !a.Standby() && (len(c.stopping) == 0 || !c.stopping[a.ID().String()]) {
			wanted++
			if a.Status() == berthv1.Alloc_running {
				up++
			}
		}
	}
	count := scheduler.GroupCount(g)
	if t := job.GetType(); t == berthv1.Job_system || t == berthv1.Job_sysbatch {
		count = wanted
	}
	return max(0, scheduler.MaxUnavailable(g, count)-max(0, count-up))
}

// trial starts a simulation on the fleet with the current holders.
func (c *occupancy) trial(f *scheduler.Fleet) *scheduler.Trial {
	return scheduler.NewTrial(f, c.on, c.budget)
}
