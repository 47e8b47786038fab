package rpc

import (
	"iter"
	"slices"
	"strings"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// MinPrefix is the minimum length of an ID prefix.
const MinPrefix = 4

// maxCandidates is the number of matches that the error for an ambiguous prefix lists.
const maxCandidates = 8

// Resolver resolves user-supplied IDs for one type of object.
type Resolver[T any] struct {
	Noun       string // "allocation"
	Field      string // request field, such as "alloc_id"
	List       string // command that lists the objects
	Get        func(*state.View, string) (T, bool)
	From       func(*state.View, string) iter.Seq[T]
	ID         func(T) string
	Describe   func(T) string // describes an object in a list of matches
	Namespaced []string       // commands in list that act in a namespace
}

// Allocs resolves the IDs of allocations.
var Allocs = Resolver[*berthv1.Alloc]{
	Noun: "allocation", Field: "alloc_id", List: "berth job status <job>", Namespaced: []string{"berth job status"},
	Get:      func(v *state.View, id string) (*berthv1.Alloc, bool) { a := v.Alloc(id); return a, a != nil },
	From:     func(v *state.View, id string) iter.Seq[*berthv1.Alloc] { return v.Allocs(id) },
	ID:       (*berthv1.Alloc).GetId,
	Describe: (*berthv1.Alloc).Name,
}

// Nodes resolves the IDs of nodes.
var Nodes = Resolver[*berthv1.Node]{
	Noun: "node", Field: "node_id", List: "berth node status",
	Get:      func(v *state.View, id string) (*berthv1.Node, bool) { n := v.Node(id); return n, n != nil },
	From:     func(v *state.View, id string) iter.Seq[*berthv1.Node] { return v.Nodes(id) },
	ID:       (*berthv1.Node).GetId,
	Describe: (*berthv1.Node).GetName,
}

// Evaluations resolves the IDs of evaluations.
var Evaluations = Resolver[*berthv1.Evaluation]{
	Noun: "evaluation", Field: "evaluation_id", List: "berth job status <job>", Namespaced: []string{"berth job status"},
	Get:      func(v *state.View, id string) (*berthv1.Evaluation, bool) { e := v.Evaluation(id); return e, e != nil },
	From:     func(v *state.View, id string) iter.Seq[*berthv1.Evaluation] { return v.Evaluations(id) },
	ID:       (*berthv1.Evaluation).GetId,
	Describe: (*berthv1.Evaluation).GetJob,
}

// Find returns the object with an ID or unique prefix.
func (k Resolver[T]) Find(view *state.View, idPrefix string) (T, error) {
	var none T
	if idPrefix == "" {
		return none, problem.New(problem.Invalid, k.Field, "no %s specified", k.Noun)
	}
	if item, ok := k.Get(view, idPrefix); ok {
		return item, nil
	}
	if len(idPrefix) < MinPrefix {
		return none, problem.New(problem.Invalid, k.Field, "the ID prefix %q is too short", idPrefix).
			WithRemedy("use at least %d characters", MinPrefix)
	}
	var found []T
	for item := range WithPrefix(k.From(view, idPrefix), idPrefix, k.ID, true) {
		if found = append(found, item); len(found) > maxCandidates {
			break
		}
	}
	switch len(found) {
	case 0:
		p := problem.New(problem.NotFound, k.Field, "%s %q not found", k.Noun, idPrefix).WithRemedy("list them with %s", k.List)
		p.NamespacedCommands = k.Namespaced
		return none, p
	case 1:
		return found[0], nil
	}
	return none, k.errAmbiguous(idPrefix, found)
}

func (k Resolver[T]) errAmbiguous(query string, found []T) error {
	var names []string
	for i, item := range found {
		if i == maxCandidates {
			names = append(names, "...")
			break
		}
		names = append(names, k.ID(item)+" ("+k.Describe(item)+")")
	}
	return problem.New(problem.Invalid, k.Field, "%q matches several %ss: %s", query, k.Noun, strings.Join(names, ", ")).
		WithRemedy("use a longer prefix")
}

// FindNode returns the node with an ID, unique ID prefix or unique name.
// Among nodes of one name, it selects the one that is not down, such as the replacement of a lost host.
func FindNode(view *state.View, nameOrID string) (*berthv1.Node, error) {
	return findNode(view, nameOrID, false)
}

// FindDownNode is like FindNode, but among nodes of one name it selects the one that is down.
func FindDownNode(view *state.View, nameOrID string) (*berthv1.Node, error) {
	return findNode(view, nameOrID, true)
}

func findNode(view *state.View, nameOrID string, down bool) (*berthv1.Node, error) {
	if n := view.Node(nameOrID); n != nil || nameOrID == "" {
		return Nodes.Find(view, nameOrID)
	}
	var named []*berthv1.Node
	for n := range view.NodesByName(nameOrID) {
		named = append(named, n)
	}
	if len(named) > 1 { // a machine that runs an agent has two nodes with one name; prefer the agent's node
		named = slices.DeleteFunc(named, (*berthv1.Node).IsMachine)
	}
	preferred := slices.DeleteFunc(slices.Clone(named), func(n *berthv1.Node) bool { return (n.GetStatus() == berthv1.Node_down) != down })
	if len(preferred) == 1 {
		return preferred[0], nil
	}
	switch len(named) {
	case 0:
		if len(nameOrID) < MinPrefix {
			return nil, problem.New(problem.Invalid, Nodes.Field, "no node is named %q", nameOrID).
				WithRemedy("list them with %s; an ID prefix needs at least %d characters", Nodes.List, MinPrefix)
		}
		return Nodes.Find(view, nameOrID)
	case 1:
		return named[0], nil
	}
	return nil, problem.From(Nodes.errAmbiguous(nameOrID, named)).WithRemedy("use the node's ID")
}

// FindNamespace returns the namespace with a name.
func FindNamespace(view *state.View, name string) (*berthv1.Namespace, error) {
	if ns := view.Namespace(name); ns != nil {
		return ns, nil
	}
	return nil, problem.New(problem.NotFound, "name", "namespace %q not found", name).WithRemedy("list the namespaces with berth namespace list")
}

// JobOfAlloc returns the job version that an allocation runs, or nil.
func JobOfAlloc(view *state.View, alloc *berthv1.Alloc) *berthv1.Job {
	return view.JobVersion(alloc.GetNamespace(), alloc.GetJob(), alloc.GetJobVersion())
}
