package cli

import (
	"cmp"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// PrintAllocs prints a table of allocations, with a job column if withJob is set.
func (a *App) PrintAllocs(allocs []*berthv1.Alloc, long, withJob bool) {
	Table[*berthv1.Alloc]{
		Empty: "No allocations in namespace " + a.Client.Namespace() + ".",
		Columns: []ui.Column{{Title: "ALLOC"}, {Title: "JOB", Shrink: 8, Omit: !withJob}, NamespaceColumn, {Title: "GROUP", Shrink: 8, Drop: 3}, {Title: "NODE", Shrink: 6, Drop: 2},
			{Title: "VERSION", Right: true, Drop: 5}, {Title: "DESIRED", Drop: 6}, {Title: "STATUS"}, {Title: "SINCE", Drop: 4}, {Title: "REASON", Shrink: 8, Drop: 1}},
		Row: func(alloc *berthv1.Alloc) []any {
			return []any{FormatID(alloc.GetId(), long), alloc.GetJob(), a.NamespaceCell(alloc.GetNamespace()), InstanceName(alloc),
				NodeLabel(alloc.GetNodeName(), alloc.GetNodeId()), alloc.GetJobVersion(), alloc.GetDesired(), ui.Status(AllocStatusText(alloc)),
				ui.Ago(cmp.Or(alloc.GetStatusTime(), alloc.GetCreateTime())), AllocReason(alloc)}
		},
	}.Print(a, allocs)
}

// AllocStatusText returns an allocation's status for display. Agents report any allocation that
// they stopped as complete, including one that exceeded max_run_time.
func AllocStatusText(alloc *berthv1.Alloc) string {
	if alloc.TimedOut() && alloc.Terminal() {
		return "timed out"
	}
	if alloc.GetRestore().Unfinished() {
		return "restoring"
	}
	if state := alloc.PowerState(); state != "" && alloc.GetStatus() == berthv1.Alloc_running {
		return state
	}
	return alloc.GetStatus().String()
}

// InstanceName returns a name such as "web[2]", "web[2] canary" or "web[2] standby".
func InstanceName(alloc *berthv1.Alloc) string {
	name := fmt.Sprintf("%s[%d]", alloc.GetGroup(), alloc.GetIndex())
	if alloc.GetCanary() {
		name += " canary"
	}
	if alloc.GetStandby() && !alloc.Terminal() {
		name += " standby"
	}
	return name
}

// AllocReason returns the main reason for an allocation's status.
func AllocReason(alloc *berthv1.Alloc) string {
	if alloc.GetDesired() != berthv1.Alloc_run && alloc.GetDesiredReason() != "" {
		return alloc.GetDesiredReason()
	}
	if r := alloc.GetRestore(); r.Unfinished() || r.Incomplete() {
		return r.GetSummary()
	}
	if alloc.PowerState() == berthv1.PowerStopped && alloc.GetPower().GetByGuest() {
		return "the guest powered off"
	}
	if at := RescheduleTime(alloc); at != nil {
		return "replaced " + ui.Ago(at) + "; " + alloc.GetStatusReason()
	}
	if kept := alloc.GetAssignment().GetStandby().GetMemoryKeptReason(); kept != "" && alloc.GetStatusReason() == "" && !alloc.Terminal() {
		return "memory was not freed: " + kept
	}
	return alloc.GetStatusReason()
}

// RescheduleTime returns when a failed allocation will be rescheduled. It returns nil if the
// allocation has already been replaced or will never be.
func RescheduleTime(alloc *berthv1.Alloc) *timestamppb.Timestamp {
	at := alloc.GetRescheduleAfter()
	if at == nil || alloc.GetNextAlloc() != "" || alloc.GetDesired() != berthv1.Alloc_run || time.Until(at.AsTime()) < time.Second {
		return nil
	}
	return at
}

// FormatID returns id in full if long is set, and shortened otherwise.
func FormatID(id string, long bool) string {
	if long {
		return id
	}
	return ui.ShortID(id)
}

// NodeLabel returns a node's name, or else its short ID.
func NodeLabel(name, id string) string { return cmp.Or(name, ui.ShortID(id)) }

// JobStatusText returns a job's status for display.
func JobStatusText(s berthv1.Job_Status, stopped, failed bool) string {
	switch {
	case stopped:
		return "stopped"
	case failed:
		return "failed"
	case s == berthv1.Job_dead:
		return "complete"
	}
	return s.String()
}

// FormatMigrationBlocker formats a task's reason for not migrating live.
func FormatMigrationBlocker(blocker *berthv1.Problem) string {
	reason := problem.FromProto(blocker)
	if reason.Field == berthv1.SnapshotsField { // a marker for the planner, not a setting
		reason.Field = ""
	}
	return "cannot migrate live: " + ui.OneLine(reason.Error())
}
