package timeshare

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/workload/workloadkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

// maxNotes limits the notes of a status.
const maxNotes = 8

// describe returns the details of a status, and why the time share is not ready, or "".
func describe(view *state.View, t *share, d decision, p plan) (*berthv1.TimeShareStatus, string) {
	status := &berthv1.TimeShareStatus{
		Turn: t.turn, Active: t.turn.GetSide(), JobIds: t.jobIDs, Generation: t.resource.GetGeneration(), Notes: notes(view, t), Stuck: d.waiting != nil,
	}
	if t.outdated() {
		status.Generation = workloadkind.TimeShareStatus(t.resource).GetGeneration() // jobs of an earlier spec may remain
	}
	if !p.until.IsZero() && p.next != p.side {
		status.NextTime, status.NextSide = timestamppb.New(p.until), p.next
	}
	reasons := slices.Clone(t.problems)
	if d.waiting != nil {
		reasons = append(reasons, fmt.Sprintf("the turn of %s is due, but none of its instances is ready, so %s keeps the turn", d.waiting.name, status.GetActive()))
	}
	for _, s := range t.sides {
		described := &berthv1.TimeShareStatus_Side{Name: s.name, Desired: s.desired, InService: s.inService, OnStandby: s.onStandby}
		for _, m := range s.members {
			described.Groups = append(described.Groups, m.job.GetName()+"/"+m.group.GetName())
		}
		status.Sides = append(status.Sides, described)
		switch active := s.name == status.GetActive(); {
		case active && s.inService < s.desired:
			status.Stuck = status.GetStuck() || s.onStandby > 0
			reasons = append(reasons, fmt.Sprintf("%s has the turn, with %d of %d instances in service", s.name, s.inService, s.desired))
		case !active && s != d.waiting && s.onStandby < s.desired:
			reasons = append(reasons, fmt.Sprintf("%s has %d of %d instances ready on standby", s.name, s.onStandby, s.desired))
		}
	}
	return status, strings.Join(reasons[:min(len(reasons), maxNotes)], "; ")
}

// notes explains why the sides share less than they could.
func notes(view *state.View, t *share) (notes []string) {
	sidesOn := map[string][]*side{}
	for _, s := range t.sides {
		for _, m := range s.members {
			if m.job.GetStopped() {
				notes = append(notes, fmt.Sprintf("job %s is stopped", m.job.GetName()))
			}
			for a := range m.instances(view) {
				sidesOn[a.GetNodeName()] = append(sidesOn[a.GetNodeName()], s)
				why := a.GetAssignment().GetStandby().GetMemoryKeptReason()
				if view.Node(a.GetNodeId()).GetHardware().GetSwapMib() == 0 {
					why = "the node has no swap"
				}
				if why != "" {
					notes = append(notes, fmt.Sprintf("only CPU is shared on %s: %s", a.GetNodeName(), why))
				}
			}
		}
	}
	for node, sides := range sidesOn {
		if len(slices.Compact(sides)) == 1 {
			notes = append(notes, fmt.Sprintf("only %s runs on %s, and keeps its capacity there in both turns", sides[0].name, node))
		}
	}
	notes = slices.Compact(slices.Sorted(slices.Values(notes)))
	return notes[:min(len(notes), maxNotes)]
}

// FindProblems reports the time shares that are not ready. One whose switch is stuck is critical.
func FindProblems(r *feature.Report) {
	r.Unready(kind.About(), func(res *berthv1.Resource, p *feature.Problem) {
		if p.NextStep = feature.Command("timeshare status", res.GetNamespace(), res.GetName()); workloadkind.TimeShareStatus(res).GetStuck() {
			p.Summary, p.Critical = "cannot complete a switch", true
		}
	})
}
