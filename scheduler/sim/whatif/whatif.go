// Package whatif predicts the effect of adding, removing or draining nodes, or of running a job.
// It applies the change to a copy of the cluster state and places instances with the servers'
// scheduler. It does no I/O and has no side effects.
package whatif

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// State is the part of a cluster's state that placement depends on. It is not modified.
type State struct {
	Config *berthv1.SchedulerConfig
	Nodes  []*berthv1.Node
	Allocs []*berthv1.Alloc
	// Jobs are the latest versions.
	Jobs []*berthv1.Job
	// Namespaces provide the quotas. Reservations lists only the active reservations.
	Namespaces   []*berthv1.Namespace
	Reservations []*berthv1.Reservation
}

// Question is a change to a cluster.
type Question struct {
	// Add is the number of nodes to add. Like is the name or ID of the node to copy.
	Add  int
	Like string
	// Remove and Drain are node names or IDs.
	Remove, Drain []string
	// Job is an optional job to run. If the job already exists, its instances are stopped first.
	Job *berthv1.Job
}

// Reasons why an instance needs placing.
const (
	ForJob    = "job"       // the instance belongs to Question.Job
	Displaced = "displaced" // the instance's node is removed or drained
	Waiting   = "waiting"   // the instance is already pending
)

// Placement is an instance that fits.
type Placement struct {
	Namespace, Job, Group, Why string
	NodeID, Node               string
	Assignment                 *berthv1.Assignment
}

// Unplaced describes the instances of a group that do not fit.
type Unplaced struct {
	Namespace, Job, Group, Why string
	Count                      int
	Explanation                *berthv1.Explanation
	// Ways describes how preemption would place them.
	Ways []scheduler.Way
}

// Answer is the predicted outcome.
type Answer struct {
	// Added, Removed and Drained are the affected nodes.
	Added, Removed, Drained []*berthv1.Node
	// Stopped are the instances of the job's previous version.
	Stopped    []*berthv1.Alloc
	Placements []Placement
	Unplaced   []Unplaced
	// Before and After are the fleet's load.
	Before, After Load

	nodes  []*berthv1.Node // after the change
	allocs []*berthv1.Alloc
}

// Ask answers the question. It returns an error if the question is invalid.
func Ask(s *State, q *Question) (*Answer, error) {
	w := &simulation{State: s, q: q, answer: &Answer{}, removed: map[string]bool{}, released: map[string]bool{},
		held: map[string][]*berthv1.Alloc{}, tallies: map[scheduler.GroupKey]tally{}, jobs: map[string]*berthv1.Job{}}
	for _, j := range s.Jobs {
		w.jobs[j.GetNamespace()+"/"+j.GetName()] = j
	}
	w.answer.Before = loadOf(s.Nodes, s.Allocs)
	if err := w.changeNodes(); err != nil {
		return nil, err
	}
	w.build()
	asks, err := w.asks()
	if err != nil {
		return nil, err
	}
	w.place(asks)
	w.computeLoad()
	return w.answer, nil
}

// simulation is the state after the change.
type simulation struct {
	*State
	q        *Question
	answer   *Answer
	jobs     map[string]*berthv1.Job
	fleet    *scheduler.Fleet
	nodes    []*berthv1.Node
	removed  map[string]bool             // IDs of removed and drained nodes
	released map[string]bool             // IDs of allocations that release their grants
	held     map[string][]*berthv1.Alloc // remaining allocations by node
	tallies  map[scheduler.GroupKey]tally
}

// tally counts a group's instances by state. up is the number of staying instances that are
// running.
type tally struct{ displaced, staying, up, complete int }

// changeNodes computes the resulting set of nodes.
func (w *simulation) changeNodes() error {
	removed, err := w.find("-remove-nodes", w.q.Remove)
	if err != nil {
		return err
	}
	drained, err := w.find("-drain", w.q.Drain)
	if err != nil {
		return err
	}
	w.answer.Removed, w.answer.Drained = removed, drained
	for _, n := range slices.Concat(removed, drained) {
		w.removed[n.GetId()] = true
	}
	for _, n := range w.Nodes {
		switch {
		case slices.Contains(removed, n):
		case slices.Contains(drained, n):
			n = proto.Clone(n).(*berthv1.Node)
			n.Eligibility = berthv1.Node_ineligible
			w.nodes = append(w.nodes, n)
		default:
			w.nodes = append(w.nodes, n)
		}
	}
	return w.addNodes()
}

const maxAdded = 100_000

func (w *simulation) addNodes() error {
	switch {
	case w.q.Add == 0 && w.q.Like == "":
		return nil
	case w.q.Add < 0 || w.q.Add > maxAdded:
		return problem.New(problem.Invalid, "-add-nodes", "cannot add %d nodes: the number must be between 1 and %d", w.q.Add, maxAdded)
	case w.q.Add == 0:
		return problem.New(problem.Invalid, "-like", "-like %s requires a number of nodes", w.q.Like).WithRemedy("add -add-nodes N")
	case w.q.Like == "":
		return problem.New(problem.Invalid, "-add-nodes", "-add-nodes %d requires a node to copy", w.q.Add).WithRemedy("add -like NODE")
	}
	like, err := w.find("-like", []string{w.q.Like})
	if err != nil {
		return err
	}
	for i := range w.q.Add {
		n := proto.Clone(like[0]).(*berthv1.Node)
		n.Id, n.Name = fmt.Sprintf("new-%06d", i+1), fmt.Sprintf("%s-new%d", like[0].GetName(), i+1)
		n.Status, n.Eligibility = berthv1.Node_ready, berthv1.Node_eligible
		w.nodes, w.answer.Added = append(w.nodes, n), append(w.answer.Added, n)
	}
	return nil
}

// find looks up nodes by name, ID or unique ID prefix.
func (w *simulation) find(flag string, names []string) ([]*berthv1.Node, error) {
	var found []*berthv1.Node
	for _, name := range names {
		var exact, prefixed []*berthv1.Node
		for _, n := range w.Nodes {
			switch {
			case n.GetName() == name || n.GetId() == name:
				exact = append(exact, n)
			case name != "" && len(n.GetId()) > len(name) && n.GetId()[:len(name)] == name:
				prefixed = append(prefixed, n)
			}
		}
		if len(exact) == 0 {
			exact = prefixed
		}
		switch len(exact) {
		case 1:
			found = append(found, exact[0])
		case 0:
			return nil, problem.New(problem.NotFound, flag, "node %q not found", name)
		default:
			return nil, problem.New(problem.Invalid, flag, "%d nodes match %q", len(exact), name).WithRemedy("use the full node ID")
		}
	}
	slices.SortFunc(found, func(a, b *berthv1.Node) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return slices.Compact(found), nil
}

// build creates the fleet as the servers do. It omits displaced allocations and the allocations of
// the job's previous version.
func (w *simulation) build() {
	for _, a := range w.Allocs {
		older := w.q.Job != nil && a.GetNamespace() == w.q.Job.GetNamespace() && a.GetJob() == w.q.Job.GetName()
		if older && a.HoldsGrant() {
			w.answer.Stopped = append(w.answer.Stopped, a)
		}
		w.released[a.GetId()] = older || w.removed[a.GetNodeId()]
		w.count(a)
	}
	w.fleet = scheduler.NewFleet()
	w.fleet.SetStrategy(w.Config.GetStrategy())
	for _, n := range w.nodes {
		_, _ = w.fleet.UpsertNode(n) // an invalid node has no capacity, as on the servers
	}
	w.fleet.Reserve(w.Reservations)
	for _, ns := range w.Namespaces { // usage is counted as allocations are added
		w.fleet.SetQuota(ns.GetName(), ns.EffectiveQuota(), func(func(*berthv1.Alloc) bool) {})
		w.fleet.SetBorrowing(ns.GetName(), ns.GetBorrow())
	}
	for _, job := range w.Jobs {
		w.fleet.Join(job)
	}
	w.fleet.SetDemand(scheduler.DemandOf(slices.Values(w.Jobs)))
	for _, a := range w.Allocs {
		if !w.released[a.GetId()] {
			w.fleet.ChangeAlloc(nil, a)
		}
	}
}

func (w *simulation) count(a *berthv1.Alloc) {
	if a.HoldsGrant() && !w.released[a.GetId()] {
		w.held[a.GetNodeId()] = append(w.held[a.GetNodeId()], a)
	}
	key := scheduler.GroupKey{Namespace: a.GetNamespace(), Job: a.GetJob(), Group: a.GetGroup()}
	t := w.tallies[key]
	switch {
	case a.GetStatus() == berthv1.Alloc_complete:
		t.complete++
	case a.Terminal() || !a.Wanted():
	case w.removed[a.GetNodeId()]:
		t.displaced++
	default:
		t.staying++
		if a.GetStatus() == berthv1.Alloc_running {
			t.up++
		}
	}
	w.tallies[key] = t
}
