package scheduler

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A placement group is a named set of job groups, from any jobs in one namespace. A job group
// joins by setting the among field of a constraint or affinity to that name. A placement group has
// its own counters in Fleet.groups, which include its members' instances. Checking a limit on a
// placement group therefore costs the same as checking a limit on a single group.

// placementGroupKey returns a placement group's key in Fleet.groups. The key has an empty job
// name, so it cannot collide with the key of a job's group.
func placementGroupKey(namespace, name string) GroupKey {
	return GroupKey{Namespace: namespace, Group: name}
}

// placementGroupsOf returns the placement groups that a group is in.
func placementGroupsOf(job *berthv1.Job, group *berthv1.Group) (keys []GroupKey) {
	add := func(among string) {
		if key := placementGroupKey(job.GetNamespace(), among); among != "" && !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}
	for _, list := range [][]*berthv1.Constraint{job.GetConstraints(), group.GetConstraints()} {
		for _, c := range list {
			add(c.GetAmong())
		}
	}
	for _, list := range [][]*berthv1.Affinity{job.GetAffinities(), group.GetAffinities()} {
		for _, a := range list {
			add(a.GetAmong())
		}
	}
	return keys
}

// Companies returns the names of the placement groups that a job's groups are in.
func Companies(job *berthv1.Job) (names []string) {
	for _, g := range job.GetGroups() {
		for _, key := range placementGroupsOf(job, g) {
			if !slices.Contains(names, key.Group) {
				names = append(names, key.Group)
			}
		}
	}
	return names
}

// Join records which placement groups a job's groups belong to. Place also records this, so Join
// is needed only for jobs with existing instances.
func (f *Fleet) Join(job *berthv1.Job) {
	for _, g := range job.GetGroups() {
		f.join(GroupKey{job.GetNamespace(), job.GetName(), g.GetName()}, placementGroupsOf(job, g))
	}
}

// Leave removes a job's groups from their placement groups.
func (f *Fleet) Leave(job *berthv1.Job) {
	for _, g := range job.GetGroups() {
		f.join(GroupKey{job.GetNamespace(), job.GetName(), g.GetName()}, nil)
	}
}

func (f *Fleet) join(member GroupKey, groups []GroupKey) {
	before := f.placementGroups[member]
	if slices.Equal(before, groups) {
		return
	}
	own := f.groups[member]
	f.countInPlacementGroups(own, before, -1)
	f.countInPlacementGroups(own, groups, 1)
	if own != nil {
		own.memberOf = f.placementGroupInstances(groups)
	}
	if f.placementGroups[member] = groups; len(groups) == 0 {
		delete(f.placementGroups, member)
	}
}

// countInPlacementGroups adds a member's instances to its placement groups if sign is 1, and
// subtracts them if sign is -1.
func (f *Fleet) countInPlacementGroups(own *instances, groups []GroupKey, sign int32) {
	if own.empty() {
		return
	}
	for _, group := range f.placementGroupInstances(groups) {
		for slot, n := range own.byNode.All() {
			group.add(f, slot, sign*n)
		}
	}
}

// placementGroupInstances returns the counters of placement groups. They are never removed,
// because limits refer to them.
func (f *Fleet) placementGroupInstances(groups []GroupKey) (counters []*instances) {
	for _, key := range groups {
		group := f.groups[key]
		if group == nil {
			group = &instances{key: key, placementGroup: true}
			f.groups[key] = group
		}
		counters = append(counters, group)
	}
	return counters
}

// instanceAffinity is the soft form of a limit. With limitSame, it prefers attribute values that
// already have instances of the group or placement group. With the other kinds, it prefers values
// with fewer instances.
type instanceAffinity struct {
	limit
	weight float64 // as for a spread; a negative weight inverts the preference
}

func (g *Group) compileInstanceAffinity(a *berthv1.Affinity, among scope) error {
	weight := a.GetWeight()
	if weight == 0 {
		weight = 50
	}
	l, err := g.newLimit(a.GetAttribute(), a.GetOperator(), a.GetValue(), a.GetAmong(), among)
	g.instanceAffinities = append(g.instanceAffinities, instanceAffinity{l, float64(weight) / 50})
	return err
}

// scoreInstanceAffinity writes the affinity's score for each attribute value to out, which is
// indexed like col.values. Nodes without the attribute rank last.
func (f *Fleet) scoreInstanceAffinity(out []int64, g *Group, l *instanceAffinity, col *column) {
	clear(out)
	maxCount := int32(0)
	for key := range l.keys(g) {
		if i := f.groups[key]; i != nil {
			for value, n := range i.tallyOf(f, l.attribute, col).counts {
				out[value] += int64(n)
			}
		}
	}
	for _, n := range out {
		maxCount = max(maxCount, int32(min(n, 1<<30)))
	}
	weight := toFixedPoint(l.weight)
	for value, n := range out {
		switch {
		case l.kind == limitSame && (n == 0 || value == 0):
			out[value] = 0
		case l.kind == limitSame:
			out[value] = weight
		case value == 0:
			out[value] = -weight * int64(maxCount+1)
		default:
			out[value] = -weight * n
		}
	}
}
