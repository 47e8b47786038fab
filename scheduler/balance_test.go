package scheduler

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// balanceLab runs a policy's rounds. It repeats each move on a second fleet, which checks that it fits.
type balanceLab struct {
	t       *testing.T
	nodes   []*berthv1.Node
	real    *Fleet
	policy  *berthv1.RebalancePolicy
	now     time.Time
	journal MoveJournal
	movers  map[string]*Mover // by job
	waiting []*Ask
	jobs    int
}

// newBalanceLab returns nodes with two cells of 4 CPUs, and the given numbers of GPUs.
func newBalanceLab(t *testing.T, gpus []int, goals ...string) *balanceLab {
	w := &world{t: t, f: NewFleet(), nodes: map[string]*berthv1.Node{}}
	l := &balanceLab{t: t, real: w.f, now: time.Unix(1e9, 0), movers: map[string]*Mover{}, policy: &berthv1.RebalancePolicy{
		Goals: goals, MaxMoves: 1000, MaxNodes: 2, CpuPercent: 80, MarginPercent: 20, Period: durationpb.New(time.Second), Cooldown: durationpb.New(time.Second),
	}}
	for k, n := range gpus {
		w.run(fmt.Sprintf("node n%d", k))
		w.run("cell 4x1 8000")
		w.run("cell 4x1 8000")
		for d := range n {
			w.run(fmt.Sprintf("device n%d-g%d gpu", k, d))
		}
		l.nodes = append(l.nodes, w.last)
	}
	w.flush()
	return l
}

func (l *balanceLab) ask(shape string) *Ask {
	l.jobs++
	job := jobOf(l.t, fmt.Sprint("j", l.jobs), parseOptions(strings.Fields(shape)))
	g, err := Compile(job, job.GetGroups()[0])
	if err != nil {
		l.t.Fatal(err)
	}
	return &Ask{Group: g, Count: g.Count, Silent: true}
}

// start places an ask, and reports whether it fitted. Each instance uses a share of its CPU.
func (l *balanceLab) start(ask *Ask, share float64) bool {
	placed, _ := PlaceGang(l.real, []*Ask{ask})
	for i, p := range placed {
		key := ask.Group.Key
		id := fmt.Sprint(key.Job, "-", i)
		l.movers[id] = &Mover{Group: ask.Group, Live: true, Used: Load{CPUMilli: share * float64(UseOf(p.Assignment).CPUMilli)}, Alloc: &berthv1.Alloc{
			Id: id, Namespace: key.Namespace, Job: key.Job, Group: key.Group, Index: uint32(i), NodeId: p.NodeID, Assignment: p.Assignment, CreateTime: timestamppb.New(l.now),
		}}
	}
	return len(placed) > 0
}

func (l *balanceLab) startOn(node int, shape string, share float64) bool {
	ask := l.ask(shape)
	ask.Nodes = []string{l.nodes[node].GetId()}
	return l.start(ask, share)
}

func (l *balanceLab) on(node string) (list []Mover) {
	for _, m := range l.movers {
		if m.Alloc.GetNodeId() == node {
			list = append(list, *m)
		}
	}
	return list
}

func (l *balanceLab) load(node string) (use Load) {
	for _, id := range slices.Sorted(maps.Keys(l.movers)) {
		if m := l.movers[id]; m.Alloc.GetNodeId() == node {
			use.CPUMilli += m.Used.CPUMilli
		}
	}
	return use
}

// round lets a minute pass, plans a round, carries it out and places the waiting jobs that then fit.
func (l *balanceLab) round() *berthv1.RebalancePlan {
	l.now = l.now.Add(time.Minute)
	scratch := NewFleet()
	for _, n := range l.nodes {
		_, _ = scratch.UpsertNode(n)
	}
	for _, m := range l.movers {
		scratch.ChangeAlloc(nil, m.Alloc)
	}
	b := Balance{Policy: l.policy, Now: l.now, Journal: l.journal, MoversOn: l.on, Load: func(n *berthv1.Node) *NodeLoad {
		return &NodeLoad{Low: l.load(n.GetId()), High: l.load(n.GetId()), Capacity: Load{CPUMilli: 8000, MemoryMiB: 16000}}
	}}
	for _, ask := range l.waiting {
		b.Waiting = append(b.Waiting, WaitingAsks{Asks: []*Ask{ask}, Count: 1})
	}
	plan, sources, forWaiting := b.Plan(scratch), map[string]bool{}, false
	for _, move := range slices.Backward(plan.GetMoves()) { // any order must work
		m := l.movers[move.GetAllocId()]
		p, err := l.real.PlaceExact(m.Group, move.GetToNodeId(), move.GetAssignment())
		if err != nil || m.Stays != "" || m.Alloc.GetNodeId() != move.GetFromNodeId() || move.GetReason() == "" || !l.policy.Has(move.GetGoal()) {
			l.t.Fatalf("invalid move %v of %v: %v", move, m, err)
		}
		l.real.ChangeAlloc(m.Alloc, nil)
		m.Alloc = m.Alloc.ShallowCopy()
		m.Alloc.NodeId, m.Alloc.Assignment, m.Alloc.CreateTime = p.NodeID, p.Assignment, timestamppb.New(l.now)
		l.journal, sources[move.GetFromNodeId()] = l.journal.Add(move, l.now), true
		forWaiting = forWaiting || move.GetGoal() == berthv1.GoalWaiting
		if use := l.load(p.NodeID); l.policy.Has(berthv1.GoalLoad) && use.CPUMilli > 4800.01 {
			l.t.Fatalf("%v loads its destination with %v", move, use)
		}
	}
	if len(sources) > int(l.policy.GetMaxNodes()) {
		l.t.Fatalf("too many sources: %v", plan)
	}
	before := len(l.waiting)
	if l.waiting = slices.DeleteFunc(l.waiting, func(ask *Ask) bool { return l.start(ask, 0.3) }); forWaiting && len(l.waiting) == before {
		l.t.Fatalf("no waiting job fits after %v", plan)
	}
	return plan
}

func (l *balanceLab) wantMoves(want ...string) {
	l.t.Helper()
	var got []string
	plan := l.round()
	for _, m := range plan.GetMoves() {
		got = append(got, fmt.Sprintf("%s to %s: %s", m.GetJob(), m.GetToNode(), m.GetReason()))
	}
	if !slices.Equal(got, want) {
		l.t.Fatalf("moves %q, want %q; kept: %v", got, want, plan.GetKept())
	}
}

func TestBalanceFreesACell(t *testing.T) {
	l := newBalanceLab(t, []int{0, 0}, berthv1.GoalWaiting)
	l.startOn(0, "threads=3 cells=1", 0)
	l.startOn(0, "threads=2 cells=1", 0)
	l.startOn(1, "threads=4 cells=1", 0)
	l.startOn(1, "threads=2 cells=1", 0)
	l.movers["j4-0"].Stays = "pinned"
	l.wantMoves()
	l.waiting = []*Ask{l.ask("threads=4 cells=1")}
	l.wantMoves("j2 to n1: frees capacity on n0 for the waiting job default/j5")
	l.waiting = []*Ask{l.ask("threads=2 cells=1")} // only one CPU is free
	l.wantMoves()
}

func TestBalanceFreesGPUHostsForAGang(t *testing.T) {
	l := newBalanceLab(t, []int{4, 4, 4}, berthv1.GoalWaiting)
	for node, gpus := range []int{1, 1, 2} {
		l.startOn(node, fmt.Sprintf("cpu=100 device=gpu,%d", gpus), 0)
	}
	l.movers["j3-0"].Stays = "pinned"
	l.waiting = []*Ask{l.ask("cpu=100 device=gpu,4 count=2 gang=1")}
	l.policy.MaxNodes = 1
	l.wantMoves() // freeing one host would not help
	l.policy.MaxNodes = 2
	const reason = " to n2: frees capacity on n0 and n1 for the waiting job default/j4"
	l.wantMoves("j1"+reason, "j2"+reason)
}

func TestBalanceMovesTheSmallestSufficientLoad(t *testing.T) {
	l := newBalanceLab(t, []int{0, 0, 0}, berthv1.GoalLoad)
	for _, milli := range []int{400, 1600, 2400, 3200} {
		l.startOn(0, fmt.Sprint("cpu=", milli), 1)
	}
	l.startOn(1, "cpu=4000", 1)
	l.nodes[2].Hold, l.policy.MaxNodes = &berthv1.NodeHold{Owner: "incident/1"}, 1
	l.wantMoves() // the other hold uses the budget
	l.policy.MaxNodes = 2
	l.wantMoves("j1 to n1: n0 uses 95% of its CPU, above 80%; the move leaves it at 90% and n1 at 55%") // nothing else fits there
	l.nodes[2].Hold = nil
	l.wantMoves("j2 to n2: n0 uses 90% of its CPU, above 80%; the move leaves it at 70% and n2 at 20%")
	l.wantMoves()
}

func TestBalanceKeepsInstancesOfAServiceApart(t *testing.T) {
	for kind, moves := range map[string]int{"service": 0, "batch": 1} {
		l := newBalanceLab(t, []int{0, 0}, berthv1.GoalConsolidate)
		ask := l.ask("cpu=100 count=2 type=" + kind)
		ask.Nodes = []string{"id-n0", "id-n1"}
		if l.start(ask, 0); len(l.round().GetMoves()) != moves {
			t.Errorf("%s: want %d moves", kind, moves)
		}
	}
}

func randomBalanceLab(t *testing.T, rng *rand.Rand) *balanceLab {
	gpus := make([]int, 3+rng.IntN(6))
	for i := range gpus {
		gpus[i] = []int{0, 0, 2, 4}[rng.IntN(4)]
	}
	goals := []string{berthv1.GoalLoad, berthv1.GoalWaiting, berthv1.GoalConsolidate}
	if rng.IntN(2) == 0 {
		goals = slices.Delete(goals, 0, rng.IntN(3))
	}
	l := newBalanceLab(t, gpus, goals...)
	shapes := []string{"cpu=500", "cpu=1500", "cpu=3000", "threads=1 cells=1", "threads=2 cells=1", "cpu=200 device=gpu,1"}
	for range len(gpus) * (1 + rng.IntN(5)) {
		if l.startOn(rng.IntN(len(gpus)), shapes[rng.IntN(len(shapes))], 1.6*rng.Float64()) && rng.IntN(10) == 0 {
			l.movers[fmt.Sprint("j", l.jobs, "-0")].Stays = "pinned"
		}
	}
	large := []string{"threads=4 cells=1", "threads=8", "cpu=100 device=gpu,4", "threads=4 cells=1 count=3 gang=1"}
	for range rng.IntN(5) {
		l.waiting = append(l.waiting, l.ask(large[rng.IntN(len(large))]))
	}
	l.policy.MaxNodes = uint32(1 + rng.IntN(3))
	return l
}

// With a constant load, a policy stops moving, and never returns to an earlier arrangement. The cooldown
// and the journal expire between rounds, so they play no part.
func TestBalanceConverges(t *testing.T) {
	byGoal := map[string]int{}
	for seed := range uint64(suite.Size(300, 10000)) {
		l, seen := randomBalanceLab(t, rand.New(rand.NewPCG(seed, 2))), map[string]bool{}
		for {
			var arrangement []string
			for _, id := range slices.Sorted(maps.Keys(l.movers)) {
				arrangement = append(arrangement, id+"@"+l.movers[id].Alloc.GetNodeId())
			}
			if seen[fmt.Sprint(arrangement)] || len(seen) > 2*len(l.movers) {
				t.Fatalf("seed %d: round %d starts from %v", seed, len(seen), arrangement)
			}
			seen[fmt.Sprint(arrangement)] = true
			waiting, moves := len(l.waiting), l.round().GetMoves()
			for _, m := range moves {
				byGoal[m.GetGoal()]++
			}
			if len(moves) == 0 && len(l.waiting) == waiting {
				break
			}
		}
	}
	if len(byGoal) != 3 || slices.Min(slices.Collect(maps.Values(byGoal))) < 30 {
		t.Errorf("the test covers too little: %v", byGoal)
	}
}

// However the load changes, the budget and the cooldown hold, no instance returns to a node within the
// period, and a held node is left alone.
func TestBalanceNeverOscillates(t *testing.T) {
	type departure struct {
		alloc, node string
		at          time.Time
	}
	const period, cooldown = 40 * time.Minute, 3 * time.Minute
	total, exhausted := 0, 0
	for seed := range uint64(suite.Size(30, 1000)) {
		rng := rand.New(rand.NewPCG(seed, 3))
		l := randomBalanceLab(t, rng)
		l.policy.Period, l.policy.Cooldown, l.policy.MaxMoves = durationpb.New(period), durationpb.New(cooldown), uint32(3+rng.IntN(40))
		l.policy.MaxNodes++
		l.nodes[0].Hold = &berthv1.NodeHold{Owner: "maintenance/m"}
		var history []departure
		for range 100 {
			hot := l.nodes[rng.IntN(len(l.nodes))].GetId()
			for _, m := range l.movers {
				if m.Used.CPUMilli = 100; m.Alloc.GetNodeId() == hot {
					m.Used.CPUMilli = 7500 / float64(len(l.on(hot)))
				}
			}
			moves := l.round().GetMoves()
			history = slices.DeleteFunc(history, func(d departure) bool { return l.now.Sub(d.at) >= period })
			for _, m := range moves {
				if m.GetFromNode() == "n0" || m.GetToNode() == "n0" {
					t.Fatalf("seed %d: %v uses a held node", seed, m)
				}
				for _, d := range history {
					if d.alloc == m.GetAllocId() && (d.node == m.GetToNodeId() || l.now.Sub(d.at) < cooldown) {
						t.Fatalf("seed %d: %v follows %v at %v", seed, m, d, l.now)
					}
				}
				history = append(history, departure{m.GetAllocId(), m.GetFromNodeId(), l.now})
			}
			if total += len(moves); len(history) > int(l.policy.GetMaxMoves()) {
				t.Fatalf("seed %d: %d moves in a period", seed, len(history))
			} else if len(history) == int(l.policy.GetMaxMoves()) {
				exhausted++
			}
		}
	}
	if total < 300 || exhausted == 0 {
		t.Errorf("the test covers too little: %d moves, %d rounds without budget", total, exhausted)
	}
}
