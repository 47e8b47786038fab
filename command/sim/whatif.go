package sim

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/scheduler/sim/draw"
	"github.com/berthd/berth/scheduler/sim/whatif"
	"github.com/berthd/berth/server/inspect"
)

// WhatIf holds the options of berth sim whatif.
type WhatIf struct {
	whatif.Question
	// SVG is the file to draw the cluster to. "-" is standard output, and "" draws nothing.
	SVG        string
	ByPriority bool
	// PrintExplanation prints why instances cannot be placed.
	PrintExplanation func(*berthv1.Explanation)
}

// Run applies the change to a copy of view and prints the result. It reports whether all
// instances can be placed.
func (w *WhatIf) Run(out Output, view *inspect.View, now time.Time) (placed bool, err error) {
	s := &whatif.State{
		Config: view.SchedulerConfig(), Namespaces: slices.Collect(view.Namespaces()),
		Nodes: slices.Collect(view.Nodes("")), Allocs: slices.Collect(view.Allocs("")), Jobs: slices.Collect(view.Jobs("", "")),
		Reservations: slices.DeleteFunc(slices.Collect(view.Reservations()), func(r *berthv1.Reservation) bool { return !scheduler.ReservationHolds(r, now) }),
	}
	for i, job := range s.Jobs {
		s.Jobs[i] = limitPreemption(view, job)
	}
	question := w.Question
	if question.Job != nil {
		question.Job = limitPreemption(view, question.Job)
	}
	answer, err := whatif.Ask(s, &question)
	if err != nil {
		return false, err
	}
	if w.SVG != "" {
		err = w.writeSVG(out, draw.SVG(answer.Picture(s, w.title(view.Revision()), w.ByPriority)))
	}
	switch {
	case err != nil:
	case out.JSON:
		err = out.printJSON(whatIfJSON(answer))
	case w.SVG != "-":
		w.print(out, answer)
	}
	return len(answer.Unplaced) == 0, err
}

// limitPreemption returns a job with preempt = false if its project's limits forbid preemption. A job
// from a file counts as a tenant's if the version that it replaces does.
func limitPreemption(view *inspect.View, job *berthv1.Job) *berthv1.Job {
	tenant := view.Job(job.GetNamespace(), job.GetName()).GetByTenant()
	return securitykind.LimitPreemption(securitykind.LimitsFor(view.Resource, job.GetNamespace(), tenant), job)
}

func (w *WhatIf) title(revision uint64) string {
	var parts []string
	if w.Add > 0 {
		parts = append(parts, fmt.Sprintf("add %s like %s", ui.Count(w.Add, "node"), w.Like))
	}
	if len(w.Remove) > 0 {
		parts = append(parts, "remove "+strings.Join(w.Remove, ", "))
	}
	if len(w.Drain) > 0 {
		parts = append(parts, "drain "+strings.Join(w.Drain, ", "))
	}
	if w.Job != nil {
		parts = append(parts, "run "+w.Job.GetName())
	}
	if len(parts) == 0 {
		return fmt.Sprintf("Cluster at revision %d", revision)
	}
	return fmt.Sprintf("What if: %s (at revision %d)", strings.Join(parts, "; "), revision)
}

func (w *WhatIf) writeSVG(out Output, svg []byte) error {
	if w.SVG == "-" {
		_, err := out.W.Write(svg)
		return err
	}
	if err := os.WriteFile(w.SVG, svg, 0o666); err != nil { //nolint:gosec // not secret; the umask applies
		return problem.New(problem.Invalid, "-svg", "cannot write %s: %w", w.SVG, ui.PathCause(err))
	}
	return nil
}

// print lists the placements by group and node, and explains the instances that do not fit.
func (w *WhatIf) print(out Output, answer *whatif.Answer) {
	if len(answer.Stopped) > 0 {
		out.printf("Stops %s of the previous version first.\n", ui.Count(len(answer.Stopped), "instance"))
	}
	if len(answer.Placements) > 0 {
		out.Table(placementTable(answer.Placements))
	} else if len(answer.Unplaced) == 0 {
		out.printf("No instances to place.\n")
	}
	for i := range answer.Unplaced {
		u := &answer.Unplaced[i]
		out.printf("\n%s.%s: %s (%s) cannot be placed\n", u.Job, u.Group, ui.Count(u.Count, "instance"), u.Why)
		w.PrintExplanation(u.Explanation)
		for _, option := range u.Ways {
			var names []string
			for _, v := range option.Victims {
				names = append(names, v.Alloc.Name())
			}
			if len(names) > 0 {
				out.printf("  would run on %s by preempting %s\n", option.NodeName, strings.Join(names, ", "))
			} else {
				out.printf("  would run on %s without further preemption\n", option.NodeName)
			}
		}
	}
	out.printf("\nbefore  %s\nafter   %s\n", formatLoad(&answer.Before), formatLoad(&answer.After))
}

func placementTable(placements []whatif.Placement) *ui.Table {
	type row struct{ job, group, reason, node string }
	counts, order := map[row]int{}, []row(nil)
	for i := range placements {
		p := &placements[i]
		r := row{p.Job, p.Group, p.Why, p.Node}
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

func formatLoad(l *whatif.Load) string {
	share := func(used, all uint64) uint64 { return used * 100 / max(all, 1) }
	text := fmt.Sprintf("%s, %d empty; %s; CPU %d %%, memory %d %%", ui.Count(l.Nodes, "node"), l.EmptyNodes, ui.Count(l.Allocs, "allocation"),
		share(l.MilliUsed, l.Milli), share(l.MemoryUsed, l.MemoryMiB))
	if l.Devices > 0 {
		text += fmt.Sprintf(", devices %.1f of %d", l.DevicesUse, l.Devices)
	}
	return text
}

// message embeds a proto message in JSON output.
type message struct{ proto.Message }

// MarshalJSON implements json.Marshaler.
func (m message) MarshalJSON() ([]byte, error) {
	return protojson.MarshalOptions{UseProtoNames: true}.Marshal(m.Message)
}

func whatIfJSON(answer *whatif.Answer) any {
	type placement struct {
		Namespace  string  `json:"namespace"`
		Job        string  `json:"job"`
		Group      string  `json:"group"`
		For        string  `json:"for"`
		NodeID     string  `json:"node_id"`
		Node       string  `json:"node"`
		Assignment message `json:"assignment"`
	}
	type preemption struct {
		NodeID  string   `json:"node_id"`
		Node    string   `json:"node"`
		Victims []string `json:"victims"`
	}
	type unplaced struct {
		Namespace   string       `json:"namespace"`
		Job         string       `json:"job"`
		Group       string       `json:"group"`
		For         string       `json:"for"`
		Count       int          `json:"count"`
		Explanation message      `json:"explanation"`
		Preempting  []preemption `json:"preempting,omitempty"`
	}
	out := struct {
		Placements []placement `json:"placements"`
		Unplaced   []unplaced  `json:"unplaced"`
		Stopped    []string    `json:"stopped"`
		Added      []string    `json:"added"`
		Before     whatif.Load `json:"before"`
		After      whatif.Load `json:"after"`
	}{Placements: []placement{}, Unplaced: []unplaced{}, Stopped: []string{}, Added: []string{}, Before: answer.Before, After: answer.After}
	for _, p := range answer.Placements {
		out.Placements = append(out.Placements, placement{p.Namespace, p.Job, p.Group, p.Why, p.NodeID, p.Node, message{p.Assignment}})
	}
	for _, u := range answer.Unplaced {
		x := unplaced{u.Namespace, u.Job, u.Group, u.Why, u.Count, message{u.Explanation}, nil}
		for _, w := range u.Ways {
			x.Preempting = append(x.Preempting, preemption{w.NodeID, w.NodeName, victimIDs(w.Victims)})
		}
		out.Unplaced = append(out.Unplaced, x)
	}
	for _, s := range answer.Stopped {
		out.Stopped = append(out.Stopped, s.GetId())
	}
	for _, n := range answer.Added {
		out.Added = append(out.Added, n.GetName())
	}
	return out
}

func victimIDs(victims []scheduler.Holder) []string {
	ids := []string{}
	for _, v := range victims {
		ids = append(ids, v.Alloc.GetId())
	}
	return ids
}
