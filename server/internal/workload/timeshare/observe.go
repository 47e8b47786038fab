package timeshare

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/workload/workloadkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/workload/autoscale"
)

// share is the state of a time share and its jobs.
type share struct {
	resource *berthv1.Resource
	spec     *berthv1.TimeShare
	sides    []*side
	// joined are the groups that have a turn stored, whether or not the spec still names them.
	joined []member
	// turn is the stored turn, or nil.
	turn   *berthv1.TimeShareTurn
	jobIDs map[string]uint64
	// problems explain the entries of the spec that cannot take part.
	problems []string
}

type member struct {
	job   *berthv1.Job
	group *berthv1.Group
}

// side is the state of a side.
type side struct {
	name    string
	members []member
	// present is set if a job of the side is not stopped.
	present bool
	// The instances, and those of them that are ready.
	desired, inService, onStandby uint32
	demand                        autoscale.Demand
}

// canServe reports whether the side could serve if it got the turn now.
func (s *side) canServe() bool { return s.present && (s.desired == 0 || s.inService+s.onStandby > 0) }

// side returns the side with a name and the other side, or nil.
func (t *share) side(name string) (named, other *side) {
	if i := slices.IndexFunc(t.sides, func(s *side) bool { return s.name == name }); i >= 0 {
		return t.sides[i], t.sides[1-i]
	}
	return nil, nil
}

// observe reads the state of a time share.
func observe(view *state.View, r *berthv1.Resource, spec *berthv1.TimeShare) *share {
	t, stored := &share{resource: r, spec: spec, jobIDs: map[string]uint64{}}, workloadkind.TimeShareStatus(r)
	if stored.GetGeneration() == r.GetGeneration() {
		maps.Copy(t.jobIDs, stored.GetJobIds())
	}
	for _, declared := range spec.GetSides() {
		s := &side{name: declared.GetName()}
		for _, entry := range declared.GetJobs() {
			members, why := t.resolve(view, entry)
			if s.members = append(s.members, members...); why != "" {
				t.problems = append(t.problems, why)
			}
		}
		for _, m := range s.members {
			s.count(view, m)
		}
		t.sides = append(t.sides, s)
	}
	if stored.GetGeneration() != r.GetGeneration() { // an earlier spec may have named any job
		t.findJoined(view.Jobs(r.GetNamespace(), ""))
		return t
	}
	var jobs []*berthv1.Job
	for _, name := range slices.Sorted(maps.Keys(t.jobIDs)) {
		jobs = append(jobs, view.Job(r.GetNamespace(), name))
	}
	t.findJoined(slices.Values(jobs))
	return t
}

// groupsOf returns the groups that an entry of a side names. The job is nil if it does not exist.
func groupsOf(view *state.View, namespace, entry string) (job *berthv1.Job, groups []*berthv1.Group) {
	name, group, _ := strings.Cut(entry, "/")
	if job = view.Job(namespace, name); job.GetPurge() {
		return nil, nil
	}
	for _, g := range job.GetGroups() {
		if group == "" || g.GetName() == group {
			groups = append(groups, g)
		}
	}
	return job, groups
}

// resolve returns the groups of an entry that can take part, and why others cannot.
func (t *share) resolve(view *state.View, entry string) (members []member, why string) {
	job, groups := groupsOf(view, t.resource.GetNamespace(), entry)
	if len(groups) == 0 {
		return nil, fmt.Sprintf("%q does not exist", entry)
	}
	if id, known := t.jobIDs[job.GetName()]; known && id != job.GetCreateRevision() {
		return nil, fmt.Sprintf("job %q was deleted, and the new job of that name does not take part; to include it, delete the time share and apply it again", job.GetName())
	}
	t.jobIDs[job.GetName()] = job.GetCreateRevision()
	for _, g := range groups {
		switch other, obstacle := g.GetTimeShare(), job.TimeShareObstacle(g); {
		case obstacle != "":
			why = fmt.Sprintf("%s/%s cannot take part: %s", job.GetName(), g.GetName(), obstacle)
		case other != nil && other.GetId() != t.resource.GetCreateRevision():
			why = fmt.Sprintf("%s/%s still takes part in time share %q", job.GetName(), g.GetName(), other.GetName())
		default:
			members = append(members, member{job, g})
		}
	}
	return members, why
}

// findJoined sets joined and turn.
func (t *share) findJoined(jobs iter.Seq[*berthv1.Job]) {
	for job := range jobs {
		for _, g := range job.GetGroups() {
			if m := g.GetTimeShare(); m.GetId() == t.resource.GetCreateRevision() {
				t.joined, t.turn = append(t.joined, member{job, g}), m.GetTurn()
			}
		}
	}
}

// outdated reports whether the groups that have joined differ from the members of the sides.
func (t *share) outdated() bool {
	n := 0
	for _, s := range t.sides {
		for _, m := range s.members {
			if n++; m.group.GetTimeShare().GetSide() != s.name {
				return true
			}
		}
	}
	return n != len(t.joined)
}

// instances yields the allocations of a member that take turns.
func (m member) instances(view *state.View) iter.Seq[*berthv1.Alloc] {
	return func(yield func(*berthv1.Alloc) bool) {
		for a := range view.AllocsByJob(m.job.GetNamespace(), m.job.GetName()) {
			if a.GetGroup() == m.group.GetName() && a.Wanted() && !a.Terminal() && !a.GetCanary() && !yield(a) {
				return
			}
		}
	}
}

// count adds the instances of a member to the side.
func (s *side) count(view *state.View, m member) {
	if m.job.GetStopped() {
		return
	}
	desired, inService, onStandby := m.group.DeclaredCount(), uint32(0), uint32(0)
	for a := range m.instances(view) {
		switch {
		case a.Dormant():
			desired -= min(desired, 1)
		case !isReady(view, m.group, a):
		case a.GetStandby():
			onStandby++
		default:
			inService++
		}
	}
	inService = min(inService, desired) // scaling.standby adds instances
	s.present, s.desired, s.inService, s.onStandby = true, s.desired+desired, s.inService+inService, s.onStandby+min(onStandby, desired-inService)
}

// isReady reports whether an instance could take traffic.
func isReady(view *state.View, g *berthv1.Group, a *berthv1.Alloc) bool {
	registered := len(g.GetServices()) == 0
	for i := range view.ServicesOfAlloc(a.GetId()) {
		if registered = true; !i.GetReportedReady() && !i.LacksOnlyRole() {
			return false
		}
	}
	return registered && a.GetStatus() == berthv1.Alloc_running
}
