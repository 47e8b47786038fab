package workloadkind

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// maxSideItems limits the jobs and the schedules of a side.
	maxSideItems = 16
	// maxTimeShares limits the time shares of a namespace.
	maxTimeShares = 64
	// MaxTurn limits a scheduled period, and the hold of a command.
	MaxTurn = 31 * 24 * time.Hour
)

// TimeShare is the kind "time_share". Writing one needs the capability that scales jobs.
var TimeShare = &resource.Kind[*berthv1.TimeShare]{
	Info: resource.Info{
		Name: "time_share", Description: "Two sets of stateless services that use the same CPU and memory by turns.",
		Scope: resource.Namespaced, Since: 5, Read: "read", Write: "lifecycle", Controllers: []string{"time-share"}, Order: resource.AfterJobs,
		Health: func(r *berthv1.Resource) resource.Health {
			return resource.Health{Summary: TimeShareStatus(r).GetActive() + " has the turn"}
		},
	},
	Example: &berthv1.TimeShare{Sides: []*berthv1.TimeShareSide{
		{Name: "day", Jobs: []string{"shop"}, Schedules: []*berthv1.TimeSharePeriod{{Cron: "0 7 * * *", Duration: durationpb.New(14 * time.Hour), TimeZone: "Europe/Berlin"}}},
		{Name: "night", Jobs: []string{"indexer"}},
	}},
	Validate: validateTimeShare,
	Admit:    admitTimeShare,
	Columns: []resource.Column[*berthv1.TimeShare]{{Title: "sides", Value: func(s *berthv1.TimeShare) string {
		var names []string
		for _, side := range s.GetSides() {
			names = append(names, side.GetName())
		}
		return resource.Join(names)
	}}},
	Details: []resource.Detail{{Title: "active", Field: "active"}},
}

// TimeShareStatus returns the details of a time share's status. They are empty until its controller has run.
func TimeShareStatus(r *berthv1.Resource) *berthv1.TimeShareStatus {
	return resource.Details(r, &berthv1.TimeShareStatus{})
}

// SideField returns the path of a side's field, for errors.
func SideField(side *berthv1.TimeShareSide, name string) string {
	return fmt.Sprintf("sides[%s].%s", side.GetName(), name)
}

var memberPattern = resource.Pattern(`^[A-Za-z0-9][A-Za-z0-9._-]{0,127}(/[A-Za-z0-9][A-Za-z0-9._-]{0,127})?$`)

func validateTimeShare(s *berthv1.TimeShare) error {
	if len(s.GetSides()) != 2 {
		return resource.Invalid("sides", "a time share needs 2 sides, not %d", len(s.GetSides()))
	}
	if err := resource.CheckNames("sides", 2, s.GetSides()[0].GetName(), s.GetSides()[1].GetName()); err != nil {
		return err
	}
	var earlier []string
	for _, side := range s.GetSides() {
		jobs, schedules := SideField(side, "jobs"), SideField(side, "schedules")
		err := cmp.Or(resource.CheckLength(jobs, len(side.GetJobs()), maxSideItems), resource.MatchAll(jobs, memberPattern, "shop/web", side.GetJobs()...),
			resource.CheckLength(schedules, len(side.GetSchedules()), maxSideItems))
		if err != nil {
			return err
		}
		for _, member := range side.GetJobs() {
			if other := overlapping(member, earlier); other != "" {
				return resource.Invalid(jobs, "%q overlaps %q", member, other).WithRemedy("name each group once")
			}
			earlier = append(earlier, member)
		}
		for _, p := range side.GetSchedules() {
			if err := resource.CheckPeriod(schedules, p.GetDuration(), time.Minute, MaxTurn); err != nil {
				return err
			}
		}
	}
	if s.GetMinTurn() != nil && !s.GetOnDemand() {
		return resource.Invalid("min_turn", "min_turn needs on_demand").WithRemedy("remove it, or set %s", problem.Attribute("on_demand", true))
	}
	return resource.CheckPeriod("min_turn", s.GetMinTurn(), time.Second, 24*time.Hour)
}

// overlapping returns the first of others that has a group in common with member, or "".
func overlapping(member string, others []string) string {
	for _, other := range others {
		if member == other || strings.HasPrefix(member, other+"/") || strings.HasPrefix(other, member+"/") {
			return other
		}
	}
	return ""
}

// admitTimeShare refuses groups that another time share names.
func admitTimeShare(a resource.Admission, s *berthv1.TimeShare) error {
	others := 0
	for r := range a.Resources(a.Ref.GetKind(), a.Ref.GetNamespace()) {
		if a.IsAdmitted(r) || r.GetDeleteTime() != nil {
			continue
		}
		if others++; others >= maxTimeShares {
			return problem.New(problem.Exhausted, "name", "a namespace can have at most %d time shares", maxTimeShares).WithRemedy("delete one of them")
		}
		other, taken := &berthv1.TimeShare{}, []string(nil)
		resource.DecodeStored(r.GetSpec(), other)
		for _, side := range other.GetSides() {
			taken = append(taken, side.GetJobs()...)
		}
		for _, side := range s.GetSides() {
			for _, member := range side.GetJobs() {
				if name := overlapping(member, taken); name != "" {
					return resource.Conflict(SideField(side, "jobs"), "%q already takes part in %s", name, a.Describe(r)).WithRemedy("remove it there first")
				}
			}
		}
	}
	return nil
}
