package plan

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// An instance moves to another node while it runs (docs/adr/0015): its successor is placed
// there first, with all that it needs, and marked as one that takes over (Alloc.Incoming).
// Until it has, it is no instance of its group: it has no place among them, is not counted,
// and goes when what it waits for does. Its agent gets the task from the other one, or says
// that it could not; then the instance is where it was.
//
// That is how drains move what can move so, moveTries times at most, before it is replaced
// like all others; and what `berth alloc migrate` asks of the loop (Migrate).

const (
	// powerMigrate is how drivers call the power to let a task go on elsewhere.
	powerMigrate = "migrate"
	// moveTries is how many successors of one allocation may fail to take over before a
	// drain stops it.
	moveTries = 3
	// stayLook is how often a drain looks whether a machine can move now.
	stayLook = 5 * time.Second

	reasonNoMove = "what it was to take over has ended, or moves no more"
	reasonMoved  = "it was moved to another node"
)

// comings are the allocations that were placed to take over and never ran, and what is known
// of those that they wait for.
type comings struct {
	list []*berthv1.Alloc
	// now is who is to take over from an allocation, failed are those who did not.
	now    map[string]*berthv1.Alloc
	failed map[string]failures
}

// failures are successors that did not take over: how many, and why the last did not.
type failures struct {
	n   int
	why string
}

// takeOvers gives each that was to take over its part: that of any allocation where the one
// before it has moved to it, and none where it has not (yet).
func (r *reconciler) takeOvers() {
	if len(r.coming.list) == 0 {
		return
	}
	r.coming.now, r.coming.failed = map[string]*berthv1.Alloc{}, map[string]failures{}
	before := map[string]*berthv1.Alloc{}
	for _, a := range r.coming.list {
		before[a.GetPreviousAlloc()] = nil
	}
	for a := range r.Allocs {
		if _, wanted := before[a.GetId()]; wanted {
			before[a.GetId()] = a
		}
	}
	for _, a := range r.coming.list {
		old := before[a.GetPreviousAlloc()]
		stays := old != nil && old.Wanted() && !old.Terminal()
		switch {
		case old.MovedTo() == a.GetId():
			r.sort(a)
		case a.Terminal():
			r.coming.failed[old.GetId()] = failures{r.coming.failed[old.GetId()].n + 1, a.GetStatusReason()}
		case !r.nodeUp(a) && !r.mayComeBack(a):
			r.change(a, lost(r.whereabouts(a)))
		case a.Wanted() && !(stays && !r.ended()):
			r.change(a, &berthv1.AllocChange{Desired: berthv1.Alloc_stop.Enum(), DesiredReason: reasonNoMove})
			r.live++
		default:
			r.live++
			if a.Wanted() {
				r.coming.now[old.GetId()] = a
			}
		}
	}
}

// mayComeBack says that a node that is not there is still waited for (lost_after).
func (r *reconciler) mayComeBack(a *berthv1.Alloc) bool {
	node, g := r.Node(a.GetNodeId()), r.groups[a.GetGroup()]
	if node == nil || g == nil {
		return false
	}
	return r.before(node.GetStatusTime().AsTime().Add(g.onDisconnect().GetLostAfter().AsDuration()), true)
}

// moves says that an instance on a drained node moves while it runs: its successor waits
// for it, or is asked for now. One that cannot move now, but could if somebody did something, is
// left until the deadline where another one would begin without what it has.
func (r *reconciler) moves(g *group, a *berthv1.Alloc) bool {
	if r.coming.now[a.GetId()] != nil {
		r.result.Rolling = true
		return true
	}
	if r.Told != nil && r.Told(a.GetId()) || r.coming.failed[a.GetId()].n >= moveTries || cannotMove(r.Job, g.spec, a, r.Node(a.GetNodeId())) != nil {
		return false
	}
	if why := stays(a); why != nil {
		if why.Kind != problem.Conflict || !losesMore(g, a) {
			return false
		}
		r.wake(r.Now.Add(stayLook))
		return true
	}
	r.ask(g, Ask{Index: a.GetIndex(), Previous: a, Incoming: true})
	return true
}

// losesMore says that more is lost than by a loss of power when an instance is replaced: its disks,
// or the memory of a suspended machine.
func losesMore(g *group, a *berthv1.Alloc) bool {
	return !g.keepsDisks() || slices.ContainsFunc(a.GetTasks(), func(t *berthv1.TaskState) bool { return t.GetCondition() == "suspended" })
}

// didNotMove says why a drain replaces an instance that runs a machine; "": it runs none.
func (r *reconciler) didNotMove(g *group, a *berthv1.Alloc) string {
	node := r.Node(a.GetNodeId())
	if len(movable(g.spec, node)) == 0 {
		return ""
	}
	if f := r.coming.failed[a.GetId()]; f.n >= moveTries {
		return fmt.Sprintf("%d successors could not take over while it ran, the last: %s", f.n, cmp.Or(f.why, "it was stopped"))
	}
	if err := cannotMove(r.Job, g.spec, a, node); err != nil {
		return problem.From(err).Reason
	}
	if why := stays(a); why != nil {
		return why.Reason
	}
	return ""
}

// stays is what a driver says that keeps an allocation's machine where it is; nil: nothing.
func stays(a *berthv1.Alloc) *problem.Error {
	for _, t := range a.GetTasks() {
		if why := t.GetStays(); why != nil {
			return problem.New(problem.Kind(why.GetKind()), "alloc_id", "%s cannot move while it runs: %s", a.Name(), why.GetReason()).
				WithRemedy("%s", why.GetRemedy())
		}
	}
	return nil
}

// cannotMove says why an allocation cannot move while it runs; nil: it can, as far as it is
// known here (stays has its driver's word).
func cannotMove(job *berthv1.Job, g *berthv1.Group, a *berthv1.Alloc, node *berthv1.Node) error {
	unable := func(kind problem.Kind, format string, args ...any) *problem.Error {
		return problem.New(kind, "alloc_id", a.Name()+" cannot move while it runs: "+format, args...).
			WithRemedy("berth alloc stop -reschedule starts it anew on another node")
	}
	switch t := job.GetType(); {
	case g == nil || job.GetStopped() || !a.Wanted():
		return problem.New(problem.Conflict, "alloc_id", "%s is to stop", a.Name())
	case a.GetStatus() != berthv1.Alloc_running || !isUp(node):
		return problem.New(problem.Conflict, "alloc_id", "%s does not run: it is %s", a.Name(), a.GetStatus())
	case t == berthv1.Job_system || t == berthv1.Job_sysbatch:
		return problem.New(problem.Unsupported, "alloc_id", "%s is of a %s job, which has one instance on every node", a.Name(), t)
	case a.GetJobVersion() != job.GetVersion():
		return unable(problem.Conflict, "it is of version %d of the job, and is replaced by one of version %d", a.GetJobVersion(), job.GetVersion())
	case g.GetGang() || job.GetGang():
		return unable(problem.Unsupported, "it belongs to a gang")
	case len(g.GetTasks()) > 1 && g.GetStateful() != nil:
		return unable(problem.Unsupported, "its group is stateful, and its other tasks would run on both nodes for a moment")
	}
	machines := movable(g, node)
	switch len(machines) {
	case 0:
		return unable(problem.Unsupported, "no driver of its tasks on %s has such a power", node.GetName())
	case 1:
		return nil
	}
	return unable(problem.Unsupported, "its group has several machines (%s), which would not come at once", strings.Join(machines, ", ")).
		WithRemedy("give each a group of its own, or have berth alloc stop -reschedule start them anew on another node")
}

// movable are a group's tasks that could move while they run, as far as their drivers go.
func movable(g *berthv1.Group, node *berthv1.Node) (names []string) {
	for _, t := range g.GetTasks() {
		if slices.ContainsFunc(node.GetDrivers(), func(d *berthv1.DriverInfo) bool {
			return d.GetName() == t.GetDriver() && slices.Contains(d.GetCapabilities(), powerMigrate)
		}) {
			names = append(names, t.GetName())
		}
	}
	return names
}

// move is what Migrate asks of the loop's goroutine.
type move struct {
	alloc, node string
	anew        bool // what cannot move while it runs is replaced
}

// Migrate places the successor of an allocation that is to move while it runs, on a node or
// ("") on the one that fits best, and returns when that is durable. It may be called from
// any goroutine while Run runs. With anew, what cannot move so is stopped, and begins anew there.
func (l *Loop) Migrate(ctx context.Context, a *berthv1.Alloc, nodeID string, anew bool) (*berthv1.CommittedPlacement, error) {
	r := &request{namespace: a.GetNamespace(), job: a.GetJob(), move: &move{a.GetId(), nodeID, anew}}
	if err := l.ask(ctx, r); err != nil {
		return nil, err
	}
	result := r.outcome.Response.GetPlacements()[0]
	if x := result.GetConflict(); x != nil {
		return nil, problem.FromProto(x.GetProblem())
	}
	return result.GetCommitted(), nil
}

// migrate answers a request to move an allocation.
func (l *Loop) migrate(j *job, b *batch, r *request, now time.Time) {
	spec, a := l.view.Job(r.namespace, r.job), l.view.Alloc(r.move.alloc)
	g := spec.GroupNamed(a.GetGroup())
	err := cannotMove(spec, g, a, l.nodes[a.GetNodeId()])
	if why := stays(a); err == nil && why != nil {
		err = why
	}
	anew := err != nil && r.move.anew
	if anew {
		err = l.cannotBeginAnew(a)
	}
	var p scheduler.Placement
	if err == nil {
		p, err = l.placeMove(j, spec, g, a, r.move.node)
	}
	if err != nil {
		r.answer(err)
		return
	}
	b.flush()
	first := len(b.full)
	w := &work{spec: spec, evalID: l.cfg.NewID(), evals: j.evals, now: now}
	j.work = w
	placed := l.propose(j, b, Ask{Group: g, Index: a.GetIndex(), Count: 1, Previous: a, Incoming: !anew}, p)
	if anew {
		b.change(j, &berthv1.AllocChange{AllocId: a.GetId(), Desired: berthv1.Alloc_stop.Enum(), DesiredReason: reasonMoved})
	}
	b.evaluation(j, &berthv1.Evaluation{
		Id: w.evalID, Namespace: r.namespace, Job: r.job, JobVersion: spec.GetVersion(), Trigger: berthv1.Evaluation_requested,
		Status: berthv1.Evaluation_complete, Groups: []*berthv1.GroupOutcome{{Group: g.GetName(), Wanted: 1, Placed: 1}},
	})
	j.work = nil
	b.flush()
	done := &berthv1.CommittedPlacement{AllocId: placed.String(), NodeId: p.NodeID, NodeName: p.NodeName, Assignment: p.Assignment}
	r.outcome = &Outcome{allocs: map[string]int{done.GetAllocId(): 0}, Response: &berthv1.SubmitPlanResponse{
		Placements: []*berthv1.PlacementResult{{Result: &berthv1.PlacementResult_Committed{Committed: done}}},
	}}
	for _, e := range b.full[first:] {
		e.request = r
		r.entries++
	}
}

// cannotBeginAnew says why an allocation that runs is not to be replaced by one on another
// node; nil: it may be.
func (l *Loop) cannotBeginAnew(a *berthv1.Alloc) error {
	m := movers{view: l.view, crowd: l.crowd, groups: map[scheduler.GroupKey]*mover{}}
	if why := m.mover(a).Stays; why != "" {
		return problem.New(problem.Conflict, "alloc_id", "%s stays on %s: %s", a.Name(), a.GetNodeName(), why)
	}
	return nil
}

// placeMove finds the place that an allocation is to move to, or says why there is none.
func (l *Loop) placeMove(j *job, spec *berthv1.Job, g *berthv1.Group, a *berthv1.Alloc, node string) (none scheduler.Placement, err error) {
	for other := range l.view.AllocsByJob(a.GetNamespace(), a.GetJob()) {
		if other.Awaits() && other.GetPreviousAlloc() == a.GetId() {
			return none, problem.New(problem.Conflict, "alloc_id", "%s is moving to %s already, as allocation %s", a.Name(), other.GetNodeName(), other.GetId()).
				WithRemedy("to call that off: berth alloc stop %s", other.GetId())
		}
	}
	if l.paused {
		return none, problem.New(problem.Conflict, "", "the scheduler is paused, and nothing is placed").WithRemedy("berth operator scheduler resume")
	}
	compiled, err := j.compile(spec, g)
	if err != nil {
		return none, err
	}
	ask := &scheduler.Ask{Group: compiled, Count: 1, Excluded: []string{a.GetNodeId()}, Leaving: []string{a.GetNodeId()}}
	if node != "" {
		if node == a.GetNodeId() {
			return none, problem.New(problem.Invalid, "node_id", "%s is on %s already", a.Name(), a.GetNodeName())
		}
		if err := l.fleet.CheckNode(compiled, node); err != nil {
			return none, err
		}
		ask.Nodes = []string{node}
	}
	placements, unplaced := l.place(j, ask)
	if len(placements) > 0 {
		return placements[0], nil
	}
	return none, noPlace(a, unplaced[0].Explanation)
}

// noPlace is why there is no room, as the answer to who has asked.
func noPlace(a *berthv1.Alloc, x *berthv1.Explanation) error {
	var why []string
	for _, f := range x.GetFailed() {
		why = append(why, fmt.Sprintf("%s: %s", counted(int(f.GetNodes()), "node"), f.GetDetail()))
	}
	if len(why) == 0 {
		why = []string{"there is no other node"}
	}
	p := problem.New(problem.Exhausted, "node_id", "%s can move nowhere now, and goes on where it is (%s)", a.Name(), strings.Join(why, "; "))
	if len(x.GetRemedies()) > 0 {
		p = p.WithRemedy("%s", x.GetRemedies()[0])
	}
	return p
}
