// Package capacity answers what would not come back if a host or a rack failed, and how much more work fits
// (docs/operate/failover.md). A Simulation combines the planner's placement check with the servers' quorum and with
// the answers of the features. Service keeps the leader's answer current, and serves it.
//
// Nothing here changes the state, asks an agent or runs in the plan loop.
package capacity

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/berthd/berth/internal/fleet/failure"
	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/plan"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
	"github.com/berthd/berth/server/internal/fleet/upgradecheck"
)

// Simulation is a private copy of a cluster. It is not safe for concurrent use.
type Simulation struct {
	view      *state.View
	placement func() *plan.Check
	servers   func() *servers
	sources   func() []func(*feature.Loss)
	// owners are the kinds whose instances a source reports.
	owners []string
	// measured has the real use of overcommitted memory. It is nil outside the leader.
	measured *telemetry.Store
	// leads is set in the leader. A preview elsewhere lists all victims, so it preempts nothing beforehand.
	leads bool
	// stopped has the IDs of the nodes and servers that do not run.
	stopped func() map[string]bool
}

// NewSimulation returns a simulation of a state. raft is nil if the servers are unknown.
func NewSimulation(view *state.View, now time.Time, raft *berthv1.GetRaftResponse, sources []feature.LossSource) *Simulation {
	s := &Simulation{view: view}
	s.placement = sync.OnceValue(func() *plan.Check { return plan.NewCheck(view, now).Measure(s.measured).Recover(s.leads) })
	s.servers = sync.OnceValue(func() *servers { return locateServers(view, raft) })
	s.sources = sync.OnceValue(func() (prepared []func(*feature.Loss)) {
		for _, source := range sources {
			prepared = append(prepared, source.Prepare(view))
		}
		return prepared
	})
	s.stopped = sync.OnceValue(func() map[string]bool {
		stopped := map[string]bool{}
		for n := range view.Nodes("") {
			if n.GetStatus() != berthv1.Node_ready && n.GetStatus() != berthv1.Node_initializing {
				stopped[n.GetId()] = true
			}
		}
		for _, p := range raft.GetPeers() {
			if !available(p) {
				stopped[p.GetId()] = true
			}
		}
		return stopped
	})
	for _, source := range sources {
		s.owners = append(s.owners, source.Owners...)
	}
	return s
}

// Placement returns the placement check.
func (s *Simulation) Placement() *plan.Check { return s.placement() }

// Preview changes the copy for all later questions. It returns what the change does to instances, and the other
// impacts of removing the hosts. The outcome omits the casualties that those cover.
func (s *Simulation) Preview(ctx context.Context, h plan.Hypothesis) (*simulator.Outcome, []*berthv1.FailureImpact, error) {
	outcome, err := s.placement().Apply(ctx, h)
	if err != nil {
		return nil, nil, err
	}
	d := s.domainOf(h.Remove)
	d.planned = true
	impacts := s.infrastructure(d, fates(outcome))
	outcome.Casualties = s.unreported(d, outcome.Casualties)
	s.setStopped(h.Remove, true)
	return outcome, impacts, nil
}

// setStopped makes the servers and daemons of some hosts count as stopped, or as running, in all later questions.
func (s *Simulation) setStopped(nodeIDs []string, stopped bool) {
	for _, id := range nodeIDs {
		s.stopped()[id] = stopped
		for _, p := range s.servers().on[id] {
			s.stopped()[p.GetId()] = stopped
		}
	}
}

// Stop returns the impacts of stopping hosts whose work has moved away, worst first. A host that runs a server or
// a storage daemon has at least a remark.
func (s *Simulation) Stop(nodeIDs ...string) []*berthv1.FailureImpact {
	return s.infrastructure(s.domainOf(nodeIDs), nil)
}

// NetworkRisk returns a network's loss that stopping a host would cause now, and would not once the held hosts have
// returned. It returns nil if there is none.
func (s *Simulation) NetworkRisk(nodeID string, held []string) *berthv1.FailureImpact {
	s.setStopped(held, false) // a held host that is down is restarting
	unavoidable := s.Stop(nodeID)
	s.setStopped(held, true)
	for _, impact := range s.Stop(nodeID) {
		same := func(x *berthv1.FailureImpact) bool { return x.GetSummary() == impact.GetSummary() }
		if impact.GetVerdict() == failure.Fails && impact.GetCause() == failure.Network && !slices.ContainsFunc(unavoidable, same) {
			return impact
		}
	}
	return nil
}

// Wakeable returns the sleeping hosts that a pool powers on when its work or its margin needs them.
func Wakeable(view *state.View) (ids []string) {
	for n := range view.Nodes("") {
		if n.GetStatus() == berthv1.Node_asleep && n.GetHold().GetPower().GetPhase() != berthv1.HostPower_failed && !n.GetHold().GetOverridden() {
			ids = append(ids, n.GetId())
		}
	}
	return ids
}

// Domain is a set of hosts that fail together.
type Domain struct {
	// Kind is failure.Host or failure.Rack.
	Kind, Name string
	// Nodes is empty for the host of a server that is not a node.
	Nodes   []*berthv1.Node
	servers upgradecheck.Voters
	// planned is set if an operator removes the hosts, and so can prepare.
	planned bool
}

func (s *Simulation) domainOf(nodeIDs []string) Domain {
	d := Domain{Kind: failure.Host}
	for _, id := range nodeIDs {
		if n := s.view.Node(id); n != nil {
			d.Nodes = append(d.Nodes, n)
		}
	}
	return d
}

// Hosts returns the ready hosts, and those that only run a server, by name. Bare-metal machines are not hosts.
func (s *Simulation) Hosts() (hosts []Domain) {
	listed := map[*berthv1.RaftPeer]bool{}
	for _, n := range s.placement().Hosts() {
		hosts = append(hosts, Domain{Kind: failure.Host, Name: n.GetName(), Nodes: []*berthv1.Node{n}})
		for _, p := range s.servers().on[n.GetId()] {
			listed[p] = true
		}
	}
	for _, p := range s.servers().voters {
		if !listed[p] && !s.stopped()[p.GetId()] {
			hosts = append(hosts, Domain{Kind: failure.Host, Name: serverName(p), servers: upgradecheck.Voters{p}})
		}
	}
	slices.SortStableFunc(hosts, func(a, b Domain) int { return cmp.Compare(a.Name, b.Name) })
	return hosts
}

// Racks returns the racks by name. It returns none if one rack is the whole cluster.
func (s *Simulation) Racks() (racks []Domain) {
	members := map[string][]*berthv1.Node{}
	for _, n := range s.placement().Hosts() {
		members[n.Rack()] = append(members[n.Rack()], n)
	}
	for _, n := range s.placement().Nodes() {
		if n.IsMachine() && n.GetStatus() == berthv1.Node_ready && n.Rack() != "" {
			members[n.Rack()] = append(members[n.Rack()], n)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(members)) {
		if name != "" && len(members) > 1 {
			racks = append(racks, Domain{Kind: failure.Rack, Name: name, Nodes: members[name], servers: s.servers().inRack[name]})
		}
	}
	return racks
}

// infrastructure returns the impacts of a failure that the placement check does not cover, worst first.
func (s *Simulation) infrastructure(d Domain, instances map[string]string) []*berthv1.FailureImpact {
	l := &feature.Loss{Stopped: s.stopped(), Instances: instances}
	voters := slices.Clone(d.servers)
	for _, n := range d.Nodes {
		if voters = append(voters, s.servers().on[n.GetId()]...); !l.Stopped[n.GetId()] {
			l.Nodes = append(l.Nodes, n)
		}
	}
	for _, p := range voters {
		if l.Spares(p.GetId()) {
			l.Servers = append(l.Servers, p)
		}
	}
	s.servers().addImpact(d, l)
	for _, find := range s.sources() {
		find(l)
	}
	sortImpacts(l.Impacts)
	return l.Impacts
}

// sortImpacts orders impacts by their verdict, and puts those of the cluster first, because they affect all others.
func sortImpacts(impacts []*berthv1.FailureImpact) {
	slices.SortStableFunc(impacts, func(a, b *berthv1.FailureImpact) int {
		return cmp.Or(failure.Compare(a.GetVerdict(), b.GetVerdict()), cmp.Compare(min(len(a.GetNamespace()), 1), min(len(b.GetNamespace()), 1)))
	})
}
