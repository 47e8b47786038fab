package capacity

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/fleet/failure"
	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// Failure is the whole answer for one domain, with all impacts.
type Failure struct {
	*berthv1.FailureOutcome
	// tallies has the numbers of instances by namespace.
	tallies map[string]*tally
}

type tally struct{ restarted, stranded, preempted uint32 }

// Shortage counts the instances that do not come back for lack of capacity.
func (f *Failure) Shortage() (n int) {
	for _, impact := range f.GetImpacts() {
		if cause := impact.GetCause(); impact.GetVerdict() == failure.Fails && (cause == failure.Capacity || cause == failure.Preempted) {
			n += max(int(impact.GetInstances()), 1)
		}
	}
	return n
}

// Fail simulates the failure of each domain on its own.
func (s *Simulation) Fail(ctx context.Context, domains ...Domain) ([]*Failure, error) {
	failures := make([]*Failure, len(domains))
	for i, d := range domains {
		outcome := &simulator.Outcome{}
		if len(d.Nodes) > 0 {
			var ids []string
			for _, n := range d.Nodes {
				ids = append(ids, n.GetId())
			}
			var err error
			if outcome, err = s.placement().Fail(ctx, ids...); err != nil {
				return nil, err
			}
		}
		failures[i] = s.combine(d, outcome)
	}
	return failures, nil
}

// combine completes the answer of the placement check.
func (s *Simulation) combine(d Domain, outcome *simulator.Outcome) *Failure {
	f := &Failure{FailureOutcome: &berthv1.FailureOutcome{Domain: d.Kind, Name: d.Name}, tallies: map[string]*tally{}}
	if d.Kind == failure.Rack {
		f.Hosts = uint32(len(d.Nodes))
	} else if len(d.Nodes) > 0 {
		f.NodeId, f.NodePool, f.Rack = d.Nodes[0].GetId(), d.Nodes[0].GetPool(), d.Nodes[0].Rack()
	}
	casualties := s.unreported(d, outcome.Casualties)
	f.Impacts = slices.Concat(s.infrastructure(d, fates(outcome)), describe(s.view, casualties))
	sortImpacts(f.Impacts)
	f.Verdict = failure.Worst(f.GetImpacts())
	f.count(outcome.Restarts, casualties)
	if i := slices.IndexFunc(f.GetImpacts(), func(x *berthv1.FailureImpact) bool { return x.GetCause() == failure.Quorum }); i >= 0 {
		// Only a leader replaces instances, and the others keep running without one.
		f.Impacts[i].DependentNamespaces = slices.Sorted(maps.Keys(f.tallies))
		for _, t := range f.tallies {
			if f.Impacts[i].GetVerdict() == failure.Fails {
				*t = tally{stranded: t.stranded + t.restarted}
			}
		}
	}
	f.addTallies(f.FailureOutcome, func(string) bool { return true })
	return f
}

// unreported returns the casualties that no feature reports as part of the loss of a domain.
func (s *Simulation) unreported(d Domain, casualties []simulator.Casualty) []simulator.Casualty {
	return slices.DeleteFunc(slices.Clone(casualties), func(c simulator.Casualty) bool {
		kind, _ := subjectOf(s.view, c.Alloc)
		return slices.Contains(s.owners, kind) && slices.ContainsFunc(d.Nodes, func(n *berthv1.Node) bool { return n.GetId() == c.Alloc.GetNodeId() })
	})
}

func (f *Failure) count(restarts []simulator.Restart, casualties []simulator.Casualty) {
	of := func(a *berthv1.Alloc) *tally {
		f.tallies[a.GetNamespace()] = cmp.Or(f.tallies[a.GetNamespace()], &tally{})
		return f.tallies[a.GetNamespace()]
	}
	for _, r := range restarts {
		of(r.Alloc).restarted++
	}
	for _, c := range casualties {
		if c.Cause == simulator.Preempted {
			of(c.Alloc).preempted++
		} else if c.Expected {
			of(c.Alloc).stranded++
		}
	}
}

// addTallies adds the instances of some namespaces to an outcome.
func (f *Failure) addTallies(o *berthv1.FailureOutcome, include func(namespace string) bool) {
	for namespace, t := range f.tallies {
		if include(namespace) {
			o.Restarted, o.Stranded, o.Preempted = o.GetRestarted()+t.restarted, o.GetStranded()+t.stranded, o.GetPreempted()+t.preempted
		}
	}
}

// fates returns feature.Loss.Instances.
func fates(outcome *simulator.Outcome) map[string]string {
	instances := make(map[string]string, len(outcome.Restarts)+len(outcome.Casualties))
	for _, r := range outcome.Restarts {
		instances[r.Previous.GetId()] = ""
	}
	for _, c := range outcome.Casualties {
		if c.Expected {
			instances[c.Alloc.GetId()] = adviceFor(c.Cause).cause
		}
	}
	return instances
}

// subjectOf returns the resource that owns an allocation's job, or else the job.
func subjectOf(view *state.View, a *berthv1.Alloc) (kind, name string) {
	if kind, name, owned := strings.Cut(view.Job(a.GetNamespace(), a.GetJob()).GetOwner(), "/"); owned {
		return kind, name
	}
	return "job", a.GetJob()
}

type advice struct{ cause, remedy string }

func adviceFor(cause simulator.Cause) advice {
	switch cause {
	case simulator.NoCapacity:
		return advice{failure.Capacity, "add a host, or free capacity on the others"}
	case simulator.Preempted:
		return advice{failure.Preempted, "add a host, or raise the priority"}
	case simulator.NoMatch:
		return advice{failure.Placement, "add a host that meets its requirements, or relax them"}
	case simulator.LocalData:
		return advice{failure.Data, "move its data to a shared pool"}
	case simulator.NeedsFence:
		return advice{failure.Storage, "use a pool that can fence a writer, or give the host a BMC; otherwise it waits for berth node remove"}
	case simulator.OverQuota:
		return advice{failure.Policy, "raise the project's quota, which is below its use"}
	}
	return advice{failure.Policy, "change the job's settings if it should move"}
}

// describe returns an impact for each group and cause among the casualties that are expected to come back.
func describe(view *state.View, casualties []simulator.Casualty) (impacts []*berthv1.FailureImpact) {
	type key struct {
		namespace, job, group string
		cause                 simulator.Cause
	}
	found := map[key]*berthv1.FailureImpact{}
	for _, c := range casualties {
		if !c.Expected {
			continue
		}
		k := key{c.Alloc.GetNamespace(), c.Alloc.GetJob(), c.Alloc.GetGroup(), c.Cause}
		if found[k] == nil {
			kind, name := subjectOf(view, c.Alloc)
			a := adviceFor(c.Cause)
			found[k] = &berthv1.FailureImpact{
				Verdict: failure.Fails, Kind: kind, Namespace: k.namespace, Name: name, Group: k.group,
				Cause: a.cause, Reason: c.Detail, Remedy: a.remedy, Explanation: c.Explanation,
			}
			impacts = append(impacts, found[k])
		}
		found[k].Instances++
	}
	for _, x := range impacts {
		x.Summary = fmt.Sprintf("%s %s/%s cannot restart", x.GetKind(), x.GetNamespace(), x.GetName())
		if x.GetInstances() > 1 {
			x.Summary += fmt.Sprintf(" %d instances", x.GetInstances())
		}
	}
	return impacts
}
