package scheduler

import (
	"cmp"
	"slices"

	"github.com/berthd/berth/scheduler/internal/fit"
	"github.com/berthd/berth/scheduler/internal/index"
)

// The first instance of a same_property constraint decides the value for all others. It goes to a
// value with capacity for all of them or, failing that, for the most. Among values that fit all,
// it prefers the fullest. It prefers the emptiest with the spread strategy, or if some instances
// are placed later, when other jobs may have taken their capacity.
//
// Capacity is estimated from the nodes' totals, as in the index. Only placement tests the exact
// fit, which is why PlaceGang falls back to the other values.

// member is a group that shares a same_property value.
type member struct {
	key   GroupKey
	count int64
	need  index.Vector
}

// compileMembers lists the groups that each same_property limit keeps together: all of the job's
// for a job-level constraint. It skips invalid siblings, whose own Compile fails.
func (g *Group) compileMembers() {
	for i := range g.limits {
		l := &g.limits[i]
		if l.kind != together {
			continue
		}
		l.members = append(l.members, member{g.Key, int64(g.Count), g.shape.Floor})
		for _, spec := range g.job.GetGroups() {
			if l.scope != sameJob || spec.GetName() == g.Key.Group {
				continue
			}
			if req, err := fit.Compile(g.Key.Namespace, spec); err == nil {
				key := GroupKey{g.Key.Namespace, g.Key.Job, spec.GetName()}
				l.members = append(l.members, member{key, int64(GroupCount(spec)), index.ShapeOf(req).Floor})
			}
		}
	}
}

// shortagePenalty lowers the term of a value that does not fit all instances. It outweighs
// affinities and spreads, but not penalty.
const shortagePenalty = 1000 * unit

// domainCapacity is the free capacity in one value of an attribute.
type domainCapacity struct {
	value    int32
	left     [index.Dims]uint64 // on the nodes that fit a member
	fit      []int64            // instances that fit, by member
	shortage int64              // millionths of the need that do not fit
	weight   uint64             // the free capacity as one number
}

// seed returns terms by value number: first for each same_property limit, and then for each
// instance affinity. It returns nil if all those limits are decided and the group has no instance
// affinity. It visits every node.
func (t *terms) seed(f *Fleet, g *Group, v *staticView, wanted int) [][]int64 {
	n, first := 0, len(g.instanceAffinities) > 0
	for k := range t.limits {
		if c := &t.limits[k]; c.kind == together {
			n++
			first = first || c.number() == 0
		}
	}
	if !first {
		return nil
	}
	t.seeds = resize(t.seeds, n+len(g.instanceAffinities))
	n = 0
	for k := range t.limits {
		c := &t.limits[k]
		if c.kind != together {
			continue
		}
		if t.seeds[n] = resize(t.seeds[n], len(c.column.values)); c.number() == 0 && t.confined {
			clear(t.seeds[n])
		} else if c.number() == 0 {
			f.scoreDomains(t.seeds[n], c.limit, c.column, v, wanted, f.rankingOf(g) == balanced)
		} else {
			for value := range t.seeds[n] {
				if t.seeds[n][value] = 0; !c.byNode && c.closes(int32(value)) {
					t.seeds[n][value] = closed
				}
			}
		}
		n++
	}
	for i := range g.instanceAffinities {
		l := &g.instanceAffinities[i]
		col := f.column(l.attribute)
		t.seeds[n+i] = resize(t.seeds[n+i], len(col.values))
		f.scoreInstanceAffinity(t.seeds[n+i], g, l, col)
	}
	return t.seeds
}

// scoreDomains stores a term for each value, by its free capacity.
func (f *Fleet) scoreDomains(out []int64, l *limit, col *column, v *staticView, wanted int, even bool) {
	members := slices.Clone(l.members)
	members[0].count = max(members[0].count, int64(wanted))
	later := int64(wanted) < members[0].count || len(members) > 1 || l.scope == samePlacementGroup
	rooms := make([]domainCapacity, len(col.values))
	fits := make([]int64, len(members)*len(rooms))
	for i := range rooms {
		rooms[i].value, rooms[i].fit = int32(i), fits[i*len(members):][:len(members)]
	}
	x := f.nodeIndex()
	x.Sync()
	for slot := range int32(len(f.nodes)) {
		if value := col.ofSlot[slot]; value > 0 && v.ok.Has(slot) {
			rooms[value].add(x.Free(slot), members)
		}
	}
	for i := range rooms {
		rooms[i].evaluate(members)
	}
	slices.SortFunc(rooms, func(a, b domainCapacity) int {
		if a.shortage > 0 || even || later {
			return cmp.Or(cmp.Compare(a.shortage, b.shortage), cmp.Compare(b.weight, a.weight))
		}
		return cmp.Or(cmp.Compare(a.shortage, b.shortage), cmp.Compare(a.weight, b.weight))
	})
	place := int64(0)
	for i := range rooms {
		if i > 0 && (rooms[i].shortage != rooms[i-1].shortage || rooms[i].weight != rooms[i-1].weight) {
			place = min(place+1, unit/1000)
		}
		out[rooms[i].value] = -place
		if rooms[i].shortage > 0 {
			out[rooms[i].value] -= shortagePenalty + rooms[i].shortage*(shortagePenalty/unit)
		}
	}
}

// add counts a node's free capacity.
func (r *domainCapacity) add(left *index.Vector, members []member) {
	any := false
	for i := range members {
		n := members[i].count
		if !left.Covers(&members[i].need) {
			n = 0
		}
		for d, need := range members[i].need {
			if need > 0 && n > 0 && uint64(left[d]) < uint64(n)*uint64(need) {
				n = int64(left[d] / need)
			}
		}
		r.fit[i] += n
		any = any || n > 0
	}
	for d := range left {
		if any {
			r.left[d] += uint64(left[d])
		}
	}
}

// evaluate computes shortage and weight.
func (r *domainCapacity) evaluate(members []member) {
	var need [index.Dims]uint64
	for i := range members {
		m := &members[i]
		if m.count > 0 {
			r.shortage = max(r.shortage, (m.count-min(r.fit[i], m.count))*unit/m.count)
		}
		for d := range need {
			need[d] += uint64(m.count) * uint64(m.need[d])
		}
	}
	for d, n := range need {
		if sums := d != index.Share && d != index.Vacant; sums && r.left[d] < n {
			r.shortage = max(r.shortage, int64((n-r.left[d])*unit/n))
		}
	}
	r.weight = r.left[index.CPU] + r.left[index.Memory]*1000/fit.MemoryPerCore + r.left[index.GPUs]*fit.GPUWeight
}
