package plan

import (
	"cmp"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/core/state"
)

// askSet is a set of asks that the scheduler can treat as interchangeable.
type askSet struct {
	group *scheduler.Group
	// unbound is the group before it was bound to volumes in pools, or nil if it has none.
	unbound    *scheduler.Group
	asks       []reconcile.Ask // placed in this order
	remaining  int             // number of instances
	compileErr error           // why the group does not compile, or the *refusal that it backs off from
	// penalised lists the nodes to use only if no other node fits.
	penalised []string
	// replaces is set if some asks replace running allocations.
	replaces bool
	// moves is set if some replacements are caused by a drain.
	moves bool
	// resizes is set if the replaced allocations may be resized in place instead.
	resizes bool
	// stopsFirst is set if the replaced allocations must exit before their successors are placed.
	stopsFirst bool
	// provisional is set if the instances preempt nothing: they stand in for allocations that may
	// return, or start on standby.
	provisional bool
	// preferred is the node to use if the instances fit there.
	preferred string
	// overQuota is set if only the namespace's quota blocks the remaining instances.
	overQuota bool
	// capped is set if the caps of the job's user block the remaining instances.
	capped bool
	// unaddressed is set if the instances wait for addresses, so that no node change helps.
	unaddressed bool
}

func (s *askSet) name() string { return s.asks[0].Group.GetName() }

// groupAsks partitions asks into sets by group and placement requirements. The asks of a gang
// stay in one set.
func groupAsks(view *state.View, asks []reconcile.Ask, compile func(*reconcile.Ask) (*scheduler.Group, error)) []*askSet {
	type setKey struct {
		group          string
		penalised      string
		perNode        bool
		replaces       bool
		moves          bool
		stops          bool
		resizes        bool
		preferred      string
		canary         bool
		incoming       bool
		job            *berthv1.Job
		provisional    bool
		standby, wakes bool
		off            bool
		predecessor    string
	}
	var out []*askSet
	index := map[setKey]*askSet{}
	for _, a := range asks {
		k := setKey{a.Group.GetName(), a.Penalised, a.Node != "", a.Replaces, a.Moves, a.StopsFirst, a.Resizes, a.Preferred, a.Canary, a.Incoming, a.Job, a.Provisional, a.Standby, a.Wakes, a.Power.GetOff(), predecessorOf(view, &a).Key()}
		if a.Group.GetGang() || a.Attempt > 0 {
			k = setKey{group: a.Group.GetName(), job: a.Job}
		}
		set := index[k]
		if set == nil {
			set = &askSet{stopsFirst: a.StopsFirst, resizes: a.Resizes, preferred: a.Preferred, provisional: a.Provisional || a.Standby}
			set.group, set.compileErr = compile(&a)
			index[k] = set
			out = append(out, set)
		}
		set.asks = append(set.asks, a)
		set.remaining += a.Count
		set.replaces, set.moves = set.replaces || a.Replaces, set.moves || a.Moves
		if a.Penalised != "" && !slices.Contains(set.penalised, a.Penalised) {
			set.penalised = append(set.penalised, a.Penalised)
		}
	}
	// Missing instances come first.
	slices.SortStableFunc(out, func(a, b *askSet) int { return cmp.Compare(a.rank(), b.rank()) })
	return out
}

// rank orders the sets: instances to wake, missing instances, canaries, replacements, and then
// standby instances.
func (s *askSet) rank() int {
	switch {
	case s.asks[0].Wakes:
		return -1
	case s.asks[0].Standby:
		return 3
	case s.replaces:
		return 2
	case s.asks[0].Canary:
		return 1
	}
	return 0
}

// ask returns the scheduler's ask for the first n instances.
func (s *askSet) ask(n int, silent bool) *scheduler.Ask {
	ask := &scheduler.Ask{Group: s.group, Count: n, Silent: silent, Penalised: s.penalised}
	for k := 0; s.asks[0].Incoming && k < min(n, len(s.asks)); k++ {
		ask.Leaving = append(ask.Leaving, s.asks[k].Previous.GetNodeId())
	}
	for k := 0; s.replaces && !s.stopsFirst && k < min(n, len(s.asks)); k++ {
		if s.asks[k].Replaces {
			ask.Leaving = append(ask.Leaving, s.asks[k].Previous.GetNodeId())
		}
	}
	if s.asks[0].Node != "" {
		ask.Nodes = make([]string, n)
		for k := range n {
			ask.Nodes[k] = s.asks[k].Node
		}
	}
	return ask
}

// take removes and returns the ask that a placement satisfies. This is the ask for the placement's
// node if asks are per node, and otherwise the first ask.
func (s *askSet) take(p scheduler.Placement) reconcile.Ask {
	at := 0
	if s.asks[0].Node != "" {
		at = slices.IndexFunc(s.asks, func(a reconcile.Ask) bool { return a.Node == p.NodeID })
	}
	a := s.asks[at]
	s.remaining--
	switch {
	case a.Count > 1:
		s.asks[at].Index++
		s.asks[at].Count--
		a.Count = 1
	case at == 0:
		s.asks = s.asks[1:]
	default:
		s.asks = slices.Delete(s.asks, at, at+1)
	}
	return a
}
