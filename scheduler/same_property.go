package scheduler

import (
	"cmp"
	"slices"

	"github.com/berthd/berth/scheduler/internal/fit"
	"github.com/berthd/berth/scheduler/internal/index"
)

// A same_property constraint keeps instances in one topology domain, such as a rack. The first
// instance chooses the domain for all others, so this file scores domains by their free capacity.
//
// Domains that fit all instances rank first, followed by the domains that fit the most instances.
// Among domains that fit all instances, the fullest is preferred. The emptiest is preferred
// instead with the spread strategy, or if some instances will be placed later, because other jobs
// may take capacity in the meantime.
//
// Capacity is estimated from the nodes' totals. Only placement tests the exact fit, so PlaceGang
// falls back to the other domains if the estimate was wrong.

// colocatedGroup is one of the groups that a same_property constraint keeps in one domain.
type colocatedGroup struct {
	key   GroupKey
	count int64
	need  index.Vector
}

// compileColocated lists the groups that each same_property constraint applies to. A job-level
// constraint applies to all groups of the job. Invalid groups are skipped, because Compile reports
// their errors when it is called for them.
func (g *Group) compileColocated() {
	for i := range g.limits {
		l := &g.limits[i]
		if l.kind != limitSame {
			continue
		}
		l.colocated = append(l.colocated, colocatedGroup{g.Key, int64(g.Count), g.shape.Floor})
		for _, spec := range g.job.GetGroups() {
			if l.scope != sameJob || spec.GetName() == g.Key.Group {
				continue
			}
			if req, err := fit.Compile(g.Key.Namespace, spec, g.options.VMCPURatio); err == nil {
				req.OvercommitMemory(spec, g.options.VMMemoryRatio)
				key := GroupKey{g.Key.Namespace, g.Key.Job, spec.GetName()}
				l.colocated = append(l.colocated, colocatedGroup{key, int64(GroupSize(g.job, spec)), index.ShapeOf(req).Floor})
			}
		}
	}
}

// shortagePenalty lowers the score of a domain that does not fit all instances. It outweighs
// affinities and spreads, but not lastResortPenalty.
const shortagePenalty = 1000 * scoreUnit

// domainCapacity is the free capacity of the nodes with one value of an attribute.
type domainCapacity struct {
	value    int32
	free     [index.Dims]uint64 // summed over the nodes that fit at least one group
	fit      []int64            // number of instances that fit, by group
	shortage int64              // fraction of the request that does not fit, in millionths
	weight   uint64             // weighted sum of free CPU, memory and GPUs
}

// computeValueScores scores every attribute value. The result has one slice, indexed by value
// number, for each same_property constraint and then for each instance affinity. It is nil if
// existing instances have already chosen all domains and the group has no instance affinity. The
// call visits every node.
func (t *scorer) computeValueScores(f *Fleet, g *Group, v *staticView, wanted int) [][]int64 {
	n, needed := 0, len(g.instanceAffinities) > 0
	for k := range t.limits {
		if c := &t.limits[k]; c.kind == limitSame {
			n++
			needed = needed || c.total() == 0
		}
	}
	if !needed {
		return nil
	}
	t.valueScores = resize(t.valueScores, n+len(g.instanceAffinities))
	n = 0
	for k := range t.limits {
		c := &t.limits[k]
		if c.kind != limitSame {
			continue
		}
		if t.valueScores[n] = resize(t.valueScores[n], len(c.column.values)); c.total() == 0 && t.confined {
			clear(t.valueScores[n])
		} else if c.total() == 0 {
			f.scoreDomains(t.valueScores[n], c.limit, c.column, v, wanted, f.rankingOf(g) == balanced)
		} else {
			for value := range t.valueScores[n] {
				if t.valueScores[n][value] = 0; !c.byNode && c.excludesValue(int32(value)) {
					t.valueScores[n][value] = infeasible
				}
			}
		}
		n++
	}
	for i := range g.instanceAffinities {
		l := &g.instanceAffinities[i]
		col := f.column(l.attribute)
		t.valueScores[n+i] = resize(t.valueScores[n+i], len(col.values))
		f.scoreInstanceAffinity(t.valueScores[n+i], g, l, col)
	}
	return t.valueScores
}

// scoreDomains stores in out a score for each value of col, based on its free capacity.
func (f *Fleet) scoreDomains(out []int64, l *limit, col *column, v *staticView, wanted int, spread bool) {
	groups := slices.Clone(l.colocated)
	groups[0].count = max(groups[0].count, int64(wanted))
	placedLater := int64(wanted) < groups[0].count || len(groups) > 1 || l.scope == samePlacementGroup
	domains := make([]domainCapacity, len(col.values))
	fits := make([]int64, len(groups)*len(domains))
	for i := range domains {
		domains[i].value, domains[i].fit = int32(i), fits[i*len(groups):][:len(groups)]
	}
	x := f.nodeIndex()
	x.Sync()
	for slot := range int32(len(f.nodes)) {
		if value := col.ofSlot[slot]; value > 0 && v.ok.Has(slot) {
			domains[value].add(x.Free(slot), groups)
		}
	}
	for i := range domains {
		domains[i].evaluate(groups)
	}
	slices.SortFunc(domains, func(a, b domainCapacity) int {
		if a.shortage > 0 || spread || placedLater {
			return cmp.Or(cmp.Compare(a.shortage, b.shortage), cmp.Compare(b.weight, a.weight))
		}
		return cmp.Or(cmp.Compare(a.shortage, b.shortage), cmp.Compare(a.weight, b.weight))
	})
	position := int64(0)
	for i := range domains {
		if i > 0 && (domains[i].shortage != domains[i-1].shortage || domains[i].weight != domains[i-1].weight) {
			position = min(position+1, scoreUnit/1000)
		}
		out[domains[i].value] = -position
		if domains[i].shortage > 0 {
			out[domains[i].value] -= shortagePenalty + domains[i].shortage*(shortagePenalty/scoreUnit)
		}
	}
}

// add adds a node's free capacity to the domain.
func (r *domainCapacity) add(free *index.Vector, groups []colocatedGroup) {
	fitsAny := false
	for i := range groups {
		n := groups[i].count
		if !free.Covers(&groups[i].need) {
			n = 0
		}
		for d, need := range groups[i].need {
			if need > 0 && n > 0 && uint64(free[d]) < uint64(n)*uint64(need) {
				n = int64(free[d] / need)
			}
		}
		r.fit[i] += n
		fitsAny = fitsAny || n > 0
	}
	for d := range free {
		if fitsAny {
			r.free[d] += uint64(free[d])
		}
	}
}

// evaluate computes shortage and weight.
func (r *domainCapacity) evaluate(groups []colocatedGroup) {
	var need [index.Dims]uint64
	for i := range groups {
		m := &groups[i]
		if m.count > 0 {
			r.shortage = max(r.shortage, (m.count-min(r.fit[i], m.count))*scoreUnit/m.count)
		}
		for d := range need {
			need[d] += uint64(m.count) * uint64(m.need[d])
		}
	}
	for d, n := range need {
		if additive := d != index.Share && d != index.Vacant; additive && r.free[d] < n {
			r.shortage = max(r.shortage, int64((n-r.free[d])*scoreUnit/n))
		}
	}
	r.weight = r.free[index.CPU] + r.free[index.Memory]*1000/fit.MemoryPerCore + r.free[index.GPUs]*fit.GPUWeight
}
