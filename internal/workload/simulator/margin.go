package simulator

import (
	"cmp"
	"context"
	"slices"
	"sort"

	"github.com/berthd/berth/scheduler"
)

// regressionBudget limits the instances that Worsens restarts, so that a request can wait for it.
const regressionBudget = 2000

// Regression compares the loss of single hosts with and without a change.
type Regression struct {
	// Change is what the change itself does.
	Change *Outcome
	// Hosts lists the hosts whose loss leaves more instances without capacity after the change.
	Hosts []HostOutcome
	// Checked is the number of hosts that were compared, and Total the number of all hosts.
	Checked, Total int
}

// HostOutcome is the outcome of one host's loss.
type HostOutcome struct {
	NodeID  string
	Outcome *Outcome
}

// Try is like Fail, and undoes the failure.
func (c *Cluster) Try(ctx context.Context, nodeIDs ...string) (*Outcome, error) {
	defer c.Mark()()
	return c.Fail(ctx, nodeIDs)
}

// Worsens applies a change, fails hosts one at a time, and undoes the change. It begins with the hosts
// on which the change places work, and continues with the most loaded ones. Unless all is set, it stops
// at regressionBudget.
func (c *Cluster) Worsens(ctx context.Context, all bool, change func() (*Outcome, error)) (*Regression, error) {
	rollback := c.Mark()
	defer rollback()
	changed, err := change()
	if err != nil {
		return nil, err
	}
	hosts := c.byRisk(changed)
	out, suspects := &Regression{Change: changed, Total: len(hosts)}, []HostOutcome(nil)
	for budget := regressionBudget; (all || budget > 0) && out.Checked < len(hosts); out.Checked++ {
		o, err := c.Try(ctx, hosts[out.Checked])
		if err != nil {
			return nil, err
		}
		if budget -= 1 + len(o.Restarts) + len(o.Casualties); o.LacksCapacity() {
			suspects = append(suspects, HostOutcome{hosts[out.Checked], o})
		}
	}
	rollback()
	defer c.Silence()()
	for _, s := range suspects {
		before := &Outcome{}
		if c.nodes[s.NodeID] != nil {
			if before, err = c.Try(ctx, s.NodeID); err != nil {
				return nil, err
			}
		}
		if s.Outcome.shortfall() > before.shortfall() {
			out.Hosts = append(out.Hosts, s)
		}
	}
	return out, nil
}

// Silence turns explanations off until restore is called.
func (c *Cluster) Silence() (restore func()) {
	left := c.explanations
	c.explanations = 0
	return func() { c.explanations = left }
}

// byRisk returns the hosts on which an outcome has placed work and then the others, each by descending use of memory.
func (c *Cluster) byRisk(changed *Outcome) (ids []string) {
	touched, used := map[string]int{}, map[string]uint64{}
	for _, r := range changed.Restarts {
		touched[r.Alloc.GetNodeId()] = 1
	}
	for _, n := range c.Hosts() {
		var total uint64
		for _, cell := range n.GetHardware().GetCells() {
			total += cell.GetMemoryMib()
		}
		ids, used[n.GetId()] = append(ids, n.GetId()), total-min(total, c.fleet.Free(n.GetId()).MemoryMiB)
	}
	slices.SortStableFunc(ids, func(a, b string) int {
		return cmp.Or(cmp.Compare(touched[b], touched[a]), cmp.Compare(used[b], used[a]))
	})
	return ids
}

// MaxHeadroom is the number of instances at which Headroom stops counting.
const MaxHeadroom = 10_000

// Headroom counts the copies of a job that a cluster has room for.
type Headroom struct {
	// Fits is the number that fit without preemption.
	Fits int
	// Surviving is the number with which no work lacks capacity after the loss of any one host.
	Surviving int
	// Capped is set if the count stopped at MaxHeadroom.
	Capped bool
}

// copies is the state of one call of Headroom.
type copies struct {
	*Cluster
	requests func(i int) []*Request
	// undo has an element for each placed copy, and ids holds their allocations' IDs.
	undo []func()
	ids  map[string]bool
	// tolerated has, for the hosts of other node pools, the instances that lack capacity even without copies.
	tolerated map[string]int
}

// Headroom counts copies of a job in a node pool. requests adds the copy with a number to the rules, and returns its requests.
func (c *Cluster) Headroom(ctx context.Context, pool string, requests func(i int) []*Request) (h Headroom, err error) {
	defer c.Mark()()
	defer c.Silence()()
	s := &copies{Cluster: c, requests: requests, ids: map[string]bool{}, tolerated: map[string]int{}}
	for _, n := range c.Hosts() {
		if pool == scheduler.AllPools || poolOf(n) == cmp.Or(pool, "default") {
			continue
		}
		o, err := c.Try(ctx, n.GetId())
		if err != nil {
			return h, err
		}
		s.tolerated[n.GetId()] = o.shortfall()
	}
	for len(s.ids) < MaxHeadroom && ctx.Err() == nil && s.add() {
	}
	h.Fits, h.Capped = len(s.undo), len(s.ids) >= MaxHeadroom
	// Only a host that fails the test lowers the count, so most hosts are tested just once.
	hosts := c.byRisk(&Outcome{})
	for i, passed := 0, 0; passed < len(hosts) && len(s.undo) > 0 && ctx.Err() == nil; i++ {
		host := hosts[i%len(hosts)]
		if passed++; s.survives(ctx, host) {
			continue
		}
		failing := sort.Search(len(s.undo), func(n int) bool { return !s.resize(n).survives(ctx, host) })
		s.resize(max(failing-1, 0))
		passed = 1
	}
	h.Surviving = len(s.undo)
	return h, ctx.Err()
}

// add places another copy, and reports whether all of it fits.
func (s *copies) add() bool {
	rollback := s.Mark()
	requests := s.requests(len(s.undo))
	fits := len(requests) > 0
	for _, q := range requests {
		for _, i := range q.place(s.fleet, false) {
			s.record(nil, i.Next)
			s.ids[i.Next.GetId()] = true
		}
		fits = fits && len(q.rest()) == 0
	}
	if !fits {
		rollback()
		return false
	}
	s.undo = append(s.undo, rollback)
	return true
}

func (s *copies) resize(n int) *copies {
	if n < len(s.undo) {
		s.undo[n]()
		s.undo = s.undo[:n]
	}
	for len(s.undo) < n && s.add() {
	}
	return s
}

// survives reports whether no further work lacks capacity after the loss of a host, and all copies have another node.
func (s *copies) survives(ctx context.Context, host string) bool {
	o, err := s.Try(ctx, host)
	isCopy := func(c Casualty) bool { return c.Expected && s.ids[c.Alloc.GetId()] }
	return err == nil && o.shortfall() <= s.tolerated[host] && !slices.ContainsFunc(o.Casualties, isCopy)
}
