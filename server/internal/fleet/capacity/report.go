package capacity

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/fleet/failure"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
)

// The bounds of a report.
const maxFailures, maxImpacts, maxDetailedImpacts = 2000, 5, 1000

// GetCapacity implements CapacityService.
func (s *Service) GetCapacity(ctx context.Context, q *berthv1.GetCapacityRequest) (*berthv1.CapacityReport, error) {
	a, err := audienceOf(ctx, s.h.Store.View(), q.GetNamespace())
	switch {
	case err != nil:
		return nil, err
	case q.GetHost() != "" && q.GetRack() != "":
		return nil, problem.New(problem.Invalid, "rack", "a report covers a host or a rack, not both")
	case q.GetHost() != "" || q.GetRack() != "":
		return s.detail(ctx, a, q)
	}
	result, outdated, err := s.current(ctx)
	if err != nil {
		return nil, problem.New(problem.Internal, "", "the failure check could not run").WithRemedy("see the leader's log")
	} else if result == nil {
		return nil, problem.New(problem.Unavailable, "", "the first failure check has not finished").WithRemedy("try again")
	}
	report := a.report(result, maxImpacts)
	report.Outdated = outdated
	return report, nil
}

// detail simulates one failure now.
func (s *Service) detail(ctx context.Context, a audience, q *berthv1.GetCapacityRequest) (report *berthv1.CapacityReport, _ error) {
	err := s.ask(ctx, func(ctx context.Context, sim *Simulation) error {
		field, name, domains := failure.Host, q.GetHost(), sim.Hosts
		if name == "" {
			field, name, domains = failure.Rack, q.GetRack(), sim.Racks
		}
		node, _ := rpc.FindNode(sim.view, q.GetHost()) // the host of a server may not be a node
		failures, err := sim.Fail(ctx, slices.DeleteFunc(domains(), func(d Domain) bool {
			return d.Name != name && (node == nil || len(d.Nodes) == 0 || d.Nodes[0].GetId() != node.GetId())
		})...)
		if err != nil {
			return err
		}
		// A tenant gets the same error for a host that does not exist as for one that it may not know of.
		if report = a.report(&Result{Failures: failures, Time: time.Now(), Revision: sim.view.Revision()}, maxDetailedImpacts); len(report.GetFailures()) == 0 {
			return problem.New(problem.NotFound, field, "the report has no %s %.80q", field, name).
				WithRemedy("choose one from %s, which omits hosts that are not ready or do not concern your services", problem.Command("berth capacity"))
		}
		return nil
	})
	return report, err
}

// ask runs a caller's question on a new simulation.
func (s *Service) ask(ctx context.Context, answer func(context.Context, *Simulation) error) error {
	const timeout = 20 * time.Second
	slow := problem.New(problem.Timeout, "", "the simulation did not finish within %v", timeout).WithRemedy("try again, or ask about larger VMs or one host")
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, slow)
	defer cancel()
	select {
	case s.questions <- struct{}{}:
		defer func() { <-s.questions }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	err := answer(ctx, s.Simulate(ctx, s.h.Store.View()))
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// audience selects what a caller sees.
type audience struct {
	permissions acl.Permissions
	// namespace is empty for all that the permissions allow.
	namespace string
}

func audienceOf(ctx context.Context, view *state.View, namespace string) (audience, error) {
	a := audience{permissions: rpc.PermissionsOf(ctx)}
	if namespace == "" || namespace == rpc.AnyNamespace {
		return a, nil
	}
	if a.namespace = namespace; !a.sees(namespace) {
		return a, rpc.CallerOf(ctx).Denied("namespace", acl.Read, " in that namespace")
	}
	_, err := rpc.FindNamespace(view, namespace) // a mistyped name must not look safe
	return a, err
}

func (a audience) cluster() bool {
	return a.namespace == "" && a.permissions.Missing(acl.ClusterRead) == 0 && a.permissions.Allows(acl.Read, rpc.AnyNamespace)
}

func (a audience) sees(namespace string) bool {
	return namespace != "" && cmp.Or(a.namespace, namespace) == namespace && a.permissions.Allows(acl.Read, namespace)
}

func (a audience) report(result *Result, impacts int) *berthv1.CapacityReport {
	report := &berthv1.CapacityReport{
		Hosts: &berthv1.FailureCounts{}, Racks: &berthv1.FailureCounts{},
		CheckTime: timestamppb.New(result.Time), Revision: result.Revision, Cluster: a.cluster(),
	}
	for _, f := range result.Failures {
		o := a.outcome(f)
		if o == nil {
			continue
		}
		if more := len(o.GetImpacts()) - impacts; more > 0 {
			o.Impacts, o.MoreImpacts = o.Impacts[:impacts], uint32(more)
		}
		counts := report.GetHosts()
		if o.GetDomain() == failure.Rack {
			counts = report.GetRacks()
		}
		switch report.Failures = append(report.Failures, o); o.GetVerdict() {
		case failure.Fails:
			counts.Fails++
		case failure.Unknown:
			counts.Unknown++
		default:
			counts.Survives++
		}
	}
	slices.SortStableFunc(report.Failures, func(x, y *berthv1.FailureOutcome) int { return failure.Compare(x.GetVerdict(), y.GetVerdict()) })
	report.Failures = report.Failures[:min(len(report.Failures), maxFailures)]
	return report
}

// outcome returns the audience's part of a failure, or nil if it has none. The result shares the impacts.
func (a audience) outcome(f *Failure) *berthv1.FailureOutcome {
	o := &berthv1.FailureOutcome{Domain: f.GetDomain(), Name: f.GetName(), NodeId: f.GetNodeId(), NodePool: f.GetNodePool(), Rack: f.GetRack()}
	if a.cluster() {
		o.Hosts, o.Verdict, o.Impacts = f.GetHosts(), f.GetVerdict(), f.GetImpacts()
		o.Restarted, o.Stranded, o.Preempted = f.GetRestarted(), f.GetStranded(), f.GetPreempted()
		return o
	}
	for _, impact := range f.GetImpacts() {
		if a.sees(impact.GetNamespace()) {
			o.Impacts = append(o.Impacts, impact)
		} else if i := slices.IndexFunc(impact.GetDependentNamespaces(), a.sees); i >= 0 && impact.GetVerdict() != failure.Survives {
			own := proto.CloneOf(impact)
			own.Namespace, own.DependentNamespaces, own.Reason, own.Remedy = impact.GetDependentNamespaces()[i], nil, "", "ask an operator"
			o.Impacts = append(o.Impacts, own)
		}
	}
	f.addTallies(o, a.sees)
	if o.Verdict = failure.Worst(o.GetImpacts()); len(o.GetImpacts()) == 0 && o.GetRestarted()+o.GetStranded()+o.GetPreempted() == 0 {
		return nil
	}
	return o
}
