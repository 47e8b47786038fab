package sim

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/fleet/failure"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/sim/draw"
)

// print lists the placements by group and node, and explains what does not fit or is lost.
func (w *WhatIf) print(out Output, a *answer) {
	if stopped := a.stopped(); len(stopped) > 0 {
		out.printf("Stops %s of the previous version.\n", ui.Count(len(stopped), "instance"))
	}
	if len(a.outcome.Restarts) > 0 {
		out.Table(a.placementTable())
	} else if len(a.unplaced) == 0 {
		out.printf("No instances to place.\n")
	}
	for _, u := range a.unplaced {
		out.printf("\n%s.%s: %s (%s) cannot be placed\n", jobLabel(u.Alloc), u.Alloc.GetGroup(), ui.Count(u.count, "instance"), u.why)
		if u.PreemptedBy != "" {
			out.printf("  preempted by %s\n", u.PreemptedBy)
		}
		if u.Explanation != nil {
			w.PrintExplanation(u.Explanation)
		} else {
			out.printf("  %s\n", ui.OneLine(u.Detail))
		}
	}
	for _, impact := range a.impacts {
		if out.printf("\n%s: %s\n", failure.Label(impact), ui.OneLine(failure.Text(impact))); impact.GetRemedy() != "" {
			out.printf("  Next: %s\n", ui.OneLine(impact.GetRemedy()))
		}
	}
	out.printf("\nbefore  %s\nafter   %s\n", formatLoad(&a.before), formatLoad(&a.after))
}

// jobLabel returns the name of an allocation's job, with its namespace unless that is the default one.
func jobLabel(a *berthv1.Alloc) string {
	return strings.TrimPrefix(a.GetNamespace()+"/", "default/") + a.GetJob()
}

// stopped returns the IDs of the job's current allocations that no longer run afterwards.
func (a *answer) stopped() []string {
	kept, ids := map[string]bool{}, []string{}
	for _, alloc := range a.allocs {
		kept[alloc.GetId()] = true
	}
	for _, job := range a.change.Jobs {
		for alloc := range a.view.AllocsByJob(job.GetNamespace(), job.GetName()) {
			if alloc.HoldsGrant() && !kept[alloc.GetId()] {
				ids = append(ids, alloc.GetId())
			}
		}
	}
	return ids
}

func (a *answer) placementTable() *ui.Table {
	type row struct{ job, group, reason, node string }
	counts, order := map[row]int{}, []row(nil)
	for _, p := range a.outcome.Restarts {
		r := row{jobLabel(p.Alloc), p.Alloc.GetGroup(), a.why(p.Alloc, p.Previous), p.Alloc.GetNodeName()}
		if counts[r]++; counts[r] == 1 {
			order = append(order, r)
		}
	}
	t := ui.NewTable(ui.Column{Title: "JOB", Shrink: 8}, ui.Column{Title: "GROUP", Shrink: 6}, ui.Column{Title: "REASON", Drop: 1},
		ui.Column{Title: "NODE", Shrink: 8}, ui.Column{Title: "PLACED", Right: true})
	for _, r := range order {
		t.Add(r.job, r.group, r.reason, r.node, counts[r])
	}
	return t
}

func formatLoad(l *load) string {
	share := func(used, all uint64) uint64 { return used * 100 / max(all, 1) }
	text := fmt.Sprintf("%s, %d empty; %s; CPU %d %%, memory %d %%", ui.Count(l.Nodes, "node"), l.EmptyNodes, ui.Count(l.Allocs, "allocation"),
		share(l.MilliUsed, l.Milli), share(l.MemoryUsed, l.MemoryMiB))
	if l.Devices > 0 {
		text += fmt.Sprintf(", devices %.1f of %d", l.DevicesUse, l.Devices)
	}
	return text
}

// writeSVG draws the resulting fleet. It marks new nodes and instances, and drained nodes.
func (w *WhatIf) writeSVG(out Output, a *answer) error {
	f := &draw.Fleet{Title: w.title(a.view.Revision()), ByPriority: w.ByPriority}
	for _, n := range a.nodes {
		node := draw.Node{Node: n}
		if a.view.Node(n.GetId()) == nil {
			node.Mark = draw.Added
		} else if slices.Contains(a.change.Drain, n.GetId()) {
			node.Mark = draw.Leaving
		}
		f.Nodes = append(f.Nodes, node)
	}
	for _, alloc := range a.allocs {
		x := draw.Alloc{Alloc: alloc, Priority: a.view.Job(alloc.GetNamespace(), alloc.GetJob()).GetPriority()}
		if a.why(alloc, nil) == forJob {
			x.Priority = a.change.Jobs[0].GetPriority()
		}
		if a.view.Alloc(alloc.GetId()) == nil {
			x.Mark = draw.Added
		}
		f.Allocs = append(f.Allocs, x)
	}
	if w.SVG == "-" {
		_, err := out.W.Write(draw.SVG(f))
		return err
	}
	if err := os.WriteFile(w.SVG, draw.SVG(f), 0o666); err != nil { //nolint:gosec // not secret; the umask applies
		return problem.New(problem.Invalid, "-svg", "cannot write %s: %w", w.SVG, ui.PathCause(err))
	}
	return nil
}

// message embeds a proto message in JSON output.
type message struct{ proto.Message }

// MarshalJSON implements json.Marshaler.
func (m message) MarshalJSON() ([]byte, error) {
	return protojson.MarshalOptions{UseProtoNames: true}.Marshal(m.Message)
}

func (a *answer) json() any {
	type instance struct {
		Namespace string `json:"namespace"`
		Job       string `json:"job"`
		Group     string `json:"group"`
		For       string `json:"for"`
	}
	type placement struct {
		instance
		NodeID     string  `json:"node_id"`
		Node       string  `json:"node"`
		Assignment message `json:"assignment"`
	}
	type missing struct {
		instance
		Count       int     `json:"count"`
		Cause       string  `json:"cause"`
		Reason      string  `json:"reason"`
		Explanation message `json:"explanation"`
		PreemptedBy string  `json:"preempted_by,omitempty"`
	}
	out := struct {
		Placements []placement `json:"placements"`
		Unplaced   []missing   `json:"unplaced"`
		Impacts    []message   `json:"impacts"`
		Stopped    []string    `json:"stopped"`
		Added      []string    `json:"added"`
		Before     load        `json:"before"`
		After      load        `json:"after"`
	}{[]placement{}, []missing{}, []message{}, a.stopped(), []string{}, a.before, a.after}
	of := func(x *berthv1.Alloc, why string) instance {
		return instance{x.GetNamespace(), x.GetJob(), x.GetGroup(), why}
	}
	for _, p := range a.outcome.Restarts {
		out.Placements = append(out.Placements, placement{of(p.Alloc, a.why(p.Alloc, p.Previous)), p.Alloc.GetNodeId(), p.Alloc.GetNodeName(), message{p.Alloc.GetAssignment()}})
	}
	for _, u := range a.unplaced {
		out.Unplaced = append(out.Unplaced, missing{of(u.Alloc, u.why), u.count, u.Cause.String(), u.Detail, message{u.Explanation}, u.PreemptedBy})
	}
	for _, impact := range a.impacts {
		out.Impacts = append(out.Impacts, message{impact})
	}
	for _, n := range a.nodes {
		if a.view.Node(n.GetId()) == nil {
			out.Added = append(out.Added, n.GetName())
		}
	}
	return out
}
