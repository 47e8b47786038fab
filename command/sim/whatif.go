package sim

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/fleet/failure"
	"github.com/berthd/berth/internal/workload/simulator"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/inspect"
)

const maxAdded = 100_000

// Reasons why an instance needs placing.
const (
	forJob    = "job"       // it belongs to WhatIf.Job
	displaced = "displaced" // its node is removed or drained
	waiting   = "waiting"   // it is already pending
	preempted = "preempted" // another instance takes its place
)

// WhatIf holds the options of berth sim whatif.
type WhatIf struct {
	// Add is the number of copies of the node Like. Like, Remove and Drain are names or IDs.
	Add           int
	Like          string
	Remove, Drain []string
	// Job is a job to run or update, or nil.
	Job *berthv1.Job
	// SVG is the file to draw the cluster to. "-" is standard output, and "" draws nothing.
	SVG        string
	ByPriority bool
	// PrintExplanation prints why instances cannot be placed.
	PrintExplanation func(*berthv1.Explanation)
}

// answer is the predicted result of a change.
type answer struct {
	view    *inspect.View
	change  inspect.Hypothesis
	outcome *simulator.Outcome
	// impacts are those on anything but instances.
	impacts  []*berthv1.FailureImpact
	unplaced []*unplaced
	// nodes and allocs are the resulting cluster.
	nodes         []*berthv1.Node
	allocs        []*berthv1.Alloc
	before, after load
}

// unplaced holds the instances of a group that do not run for one cause. Casualty is the first of them.
type unplaced struct {
	simulator.Casualty
	why   string
	count int
}

// Run applies the change to a copy of view and prints the result. It reports whether all instances can be placed,
// and nothing else is lost. raft is nil if the servers are unknown.
func (w *WhatIf) Run(ctx context.Context, out Output, view *inspect.View, raft *berthv1.GetRaftResponse) (ok bool, err error) {
	a := &answer{view: view}
	if a.change, err = w.hypothesis(view); err != nil {
		return false, err
	}
	sim := inspect.Simulate(view, time.Now(), raft)
	a.before = loadOf(sim.Placement().Nodes(), sim.Placement().Allocs())
	if a.outcome, a.impacts, err = sim.Preview(ctx, a.change); err != nil {
		return false, err
	}
	a.nodes = slices.DeleteFunc(slices.Clone(sim.Placement().Nodes()), func(n *berthv1.Node) bool { return slices.Contains(a.change.Remove, n.GetId()) })
	a.allocs = sim.Placement().Allocs()
	a.after = loadOf(a.nodes, a.allocs)
	a.group(a.outcome.Casualties)
	if w.SVG != "" {
		err = w.writeSVG(out, a)
	}
	switch {
	case err != nil:
	case out.JSON:
		err = out.printJSON(a.json())
	case w.SVG != "-":
		w.print(out, a)
	}
	return len(a.unplaced) == 0 && failure.Worst(a.impacts) != failure.Fails, err
}

// hypothesis checks the options, and resolves their names.
func (w *WhatIf) hypothesis(view *inspect.View) (h inspect.Hypothesis, err error) {
	switch {
	case w.Add < 0 || w.Add > maxAdded:
		return h, problem.New(problem.Invalid, "-add-nodes", "cannot add %d nodes: the number must be between 1 and %d", w.Add, maxAdded)
	case w.Add == 0 && w.Like != "":
		return h, problem.New(problem.Invalid, "-like", "-like %s requires a number of nodes", w.Like).WithRemedy("add -add-nodes N")
	case w.Add > 0 && w.Like == "":
		return h, problem.New(problem.Invalid, "-add-nodes", "-add-nodes %d requires a node to copy", w.Add).WithRemedy("add -like NODE")
	case w.Add > 0:
		like, err := findNodes(view, "-like", w.Like)
		if err != nil {
			return h, err
		}
		h.Add = []inspect.NewNodes{{Like: like[0], Count: w.Add}}
	}
	if h.Waiting = true; w.Job != nil {
		job := jobspec.Canonicalize(w.Job)
		job.ByTenant = view.Job(job.GetNamespace(), job.GetName()).GetByTenant() // a file has no submitter
		h.Jobs = []*berthv1.Job{job}
	}
	if h.Remove, err = findNodes(view, "-remove-nodes", w.Remove...); err != nil {
		return h, err
	}
	h.Drain, err = findNodes(view, "-drain", w.Drain...)
	h.Drain = slices.DeleteFunc(h.Drain, func(id string) bool { return slices.Contains(h.Remove, id) })
	return h, err
}

// findNodes returns the sorted IDs of nodes.
func findNodes(view *inspect.View, flag string, names ...string) (ids []string, _ error) {
	for _, name := range names {
		n, err := inspect.FindNode(view, name)
		if err != nil {
			p := problem.From(err)
			return nil, problem.New(p.Kind, flag, "%s", p.Reason).WithRemedy("%s", p.Advice())
		}
		ids = append(ids, n.GetId())
	}
	slices.Sort(ids)
	return slices.Compact(ids), nil
}

// why returns the reason why an instance needs placing. previous is its current allocation, or nil.
func (a *answer) why(instance, previous *berthv1.Alloc) string {
	switch node := previous.GetNodeId(); {
	case len(a.change.Jobs) > 0 && instance.GetNamespace() == a.change.Jobs[0].GetNamespace() && instance.GetJob() == a.change.Jobs[0].GetName():
		return forJob
	case slices.Contains(a.change.Remove, node) || slices.Contains(a.change.Drain, node):
		return displaced
	case previous.HoldsGrant() && a.view.Node(node).GetStatus() == berthv1.Node_ready:
		return preempted
	}
	return waiting
}

// group fills in unplaced. It omits the instances that are meant to end with their node.
func (a *answer) group(casualties []simulator.Casualty) {
	groups := map[[4]string]*unplaced{}
	for _, c := range casualties {
		if c.Cause == simulator.PerNode || c.Cause == simulator.Policy && !c.Expected {
			continue
		}
		key := [4]string{c.Alloc.GetNamespace(), c.Alloc.GetJob(), c.Alloc.GetGroup(), c.Cause.String()}
		if groups[key] == nil {
			groups[key] = &unplaced{Casualty: c, why: a.why(c.Alloc, c.Alloc)}
			a.unplaced = append(a.unplaced, groups[key])
		}
		groups[key].count++
	}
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
